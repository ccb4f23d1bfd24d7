//! Fuzzes [`conclave_fuzz::log_segment`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| _ = conclave_fuzz::log_segment(input));
