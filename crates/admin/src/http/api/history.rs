//! `/api/v1/history`: the last ten minutes of metrics, so that the console can draw charts immediately.

use super::{ApiResponse, Call, Result};
use crate::history::charts::Charts;
use crate::http::Context;

pub(super) fn get(call: &Call, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    ApiResponse::json(&*context.caches.charts.get(|| Charts::gather(&context.history)))
}
