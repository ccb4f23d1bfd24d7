//! Fuzzes [`conclave_fuzz::hcl`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    conclave_fuzz::hcl(input);
});
