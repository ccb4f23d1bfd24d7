//! Fuzzes [`conclave_fuzz::vault_snapshot`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    conclave_fuzz::vault_snapshot(input);
});
