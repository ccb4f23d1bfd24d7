//! Fuzzes [`conclave_fuzz::policy`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    conclave_fuzz::policy(input);
});
