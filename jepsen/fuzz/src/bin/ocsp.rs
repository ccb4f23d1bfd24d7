//! Fuzzes [`conclave_fuzz::ocsp`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| _ = conclave_fuzz::ocsp(input));
