//! Golden tests for on-disk byte layouts, which must never change. The files are in `tests/golden`.

use std::fmt::Write;
use std::path::Path;

/// As [`check_text`], with `bytes` in hexadecimal.
pub(crate) fn check(name: &str, bytes: &[u8]) {
    check_text(name, &hex_dump(bytes));
}

/// Compares `actual` with the golden file `name`. With `UPDATE=1`, rewrites the file instead.
pub(crate) fn check_text(name: &str, actual: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(name);
    if std::env::var_os("UPDATE").is_some_and(|value| value == "1") {
        std::fs::create_dir_all(path.parent().expect("it has a directory")).unwrap();
        std::fs::write(&path, actual).unwrap();
        return;
    }
    let golden = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(actual, golden, "{} differs; UPDATE=1 rewrites it", path.display());
}

/// A hex dump with 16 bytes per line. All-zero lines are omitted.
fn hex_dump(bytes: &[u8]) -> String {
    let mut dump = String::new();
    for (number, line) in bytes.chunks(16).enumerate() {
        if line.iter().all(|byte| *byte == 0) {
            continue;
        }
        write!(dump, "{:08x} ", number * 16).unwrap();
        line.iter().for_each(|byte| write!(dump, " {byte:02x}").unwrap());
        dump.push('\n');
    }
    dump
}
