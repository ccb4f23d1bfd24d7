//! Fuzzes [`conclave_fuzz::request_json`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    conclave_fuzz::request_json(input);
});
