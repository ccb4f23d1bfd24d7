//! Fuzzes [`conclave_fuzz::http`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    conclave_fuzz::http(input);
});
