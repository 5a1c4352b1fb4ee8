//! Helpers of the tests. `fuzz/` includes `agreement`, `commands` and `model`.

pub(crate) mod agreement;
pub(crate) mod commands;
pub(crate) mod model;
pub(crate) mod script;
pub(crate) mod stream;
pub(crate) mod writes;
