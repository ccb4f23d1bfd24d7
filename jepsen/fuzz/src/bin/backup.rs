//! Fuzzes [`conclave_fuzz::backup`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    conclave_fuzz::backup(input);
});
