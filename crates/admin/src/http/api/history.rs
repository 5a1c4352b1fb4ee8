//! `/api/v1/history`: the last ten minutes of metrics, so that the console can draw charts immediately.

use super::call::{ApiResponse, Call};
use crate::history::charts::Charts;
use crate::http::{Caller, Context, Result};

pub(super) fn get(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    ApiResponse::json(&*context.caches.charts.get(|| Charts::gather(&context.history)))
}
