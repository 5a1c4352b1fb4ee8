//! The data that the four-letter words, the HTTP commands and the metrics report, each in its own format.

mod connections;
pub(crate) mod paths;
mod server;
mod sessions;

pub(crate) use connections::{ConnectionReport, Detail, NO_OPERATION, abbreviation};
pub use server::{DataSizes, ServerReport, Summary, VERSION, WatchTotals};
pub use sessions::{ConnectionDeadline, DumpReport, SessionDeadline, Sessions};
