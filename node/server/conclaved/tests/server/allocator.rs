//! The allocator's options come from `.cargo/config.toml` and its features, and no build fails without them.

use std::process::Command;

#[test]
fn the_allocator_is_built_with_our_options() {
    let run = Command::new(env!("CARGO_BIN_EXE_conclaved"))
        .arg("--version")
        .env("_RJEM_MALLOC_CONF", "stats_print:true")
        .output()
        .expect("it starts");
    let said = String::from_utf8_lossy(&run.stderr);
    for option in ["opt.background_thread: true", "opt.dirty_decay_ms: 1000 "] {
        assert!(said.contains(option), "no `{option}` in: {said}");
    }
    // Where the kernel has no huge pages, the option in force reads otherwise.
    assert!(said.contains("thp:never"), "{said}");
}
