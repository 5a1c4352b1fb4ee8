//! The data that the four-letter words, the HTTP commands and the metrics report, each in its own format.

mod connections;
pub(crate) mod paths;
mod server;
mod sessions;

pub use connections::{ConnectionReport, LastOperation, SessionReport};
pub use server::{DataSizes, DigestReport, ServerReport, Summary, VERSION, WatchTotals};
pub use sessions::{ConnectionDeadline, DumpReport, SessionDeadline, Sessions};
