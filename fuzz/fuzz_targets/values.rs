//! See `ostler_fuzz::values`.
#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| ostler_fuzz::values(data));
