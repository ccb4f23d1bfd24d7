//! The flags in `.cargo/config.toml` must not weaken the server's protection against exploits.

use std::process::Command;

use conclave_testkit::{program, run};

#[test]
#[ignore = "needs readelf"]
fn the_server_is_position_independent_and_has_full_relro() {
    let mut readelf = Command::new(program("readelf"));
    let headers = run(readelf.args(["--dynamic", "--segments", env!("CARGO_BIN_EXE_conclaved")]));
    assert!(headers.contains("GNU_RELRO") && headers.contains("NOW PIE"), "{headers}");
}
