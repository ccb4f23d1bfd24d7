//! Fuzzes [`conclave_fuzz::ocsp`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    conclave_fuzz::ocsp(input);
});
