//! The encodings on the path of a write: from a request to a command, into a log entry, and from its outcome to the reply.

pub(crate) mod batch;
pub(crate) mod command;
pub(crate) mod operation;
pub(crate) mod reply;
