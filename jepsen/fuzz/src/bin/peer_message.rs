//! Fuzzes [`conclave_fuzz::peer_message`].
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    conclave_fuzz::peer_message(input);
});
