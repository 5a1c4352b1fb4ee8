//! `ostler proxy`: a client connection that outlives its server (`docs/manual/proxy.md`).

pub mod machine;
