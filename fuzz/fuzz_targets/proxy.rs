//! See `ostler_fuzz::proxy`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| ostler_fuzz::proxy(data));
