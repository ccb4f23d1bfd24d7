//! Fuzzes [`conclave_fuzz::path`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| _ = conclave_fuzz::path(input));
