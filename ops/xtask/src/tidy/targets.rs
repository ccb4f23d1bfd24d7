//! A target's manifest sets `test = false` exactly if it has no tests, and `doctest = false` only if
//! it has no doctests.
//!
//! These settings save building an empty test program, but Cargo silently skips a test that is
//! added later.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::files::collect;
use super::{own_packages, text};

/// Reports the files with tests that `cargo test` would skip, and the test programs without tests.
pub(super) fn check(metadata: &Value, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    let targets = own_packages(metadata).filter_map(|package| package["targets"].as_array());
    for target in targets.flatten() {
        let skips_tests = target["test"] == false;
        let skips_doctests = target["doctest"] == false && target["kind"][0] == "lib";
        let (root, mut is_empty) = (text(target, "src_path"), true);
        for file in files_of(Path::new(root))? {
            let (code, name) = (std::fs::read_to_string(&file)?, file.display());
            is_empty = is_empty && !has_test(&code);
            if skips_tests && has_test(&code) {
                breaches.push(format!("{name} has a test, but its target has `test = false`"));
            }
            if skips_doctests && has_doctest(&code) {
                breaches
                    .push(format!("{name} has a doctest, but its target has `doctest = false`"));
            }
        }
        if is_empty && !skips_tests {
            breaches.push(format!("{root} has no test; give its target `test = false`"));
        }
    }
    Ok(())
}

/// Lists a target's root file and the files of its modules. A library and a program may share
/// their directory.
fn files_of(root: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = vec![root.to_owned()];
    let code = std::fs::read_to_string(root)?;
    for name in code.lines().filter_map(|line| line.split_once("mod ")?.1.strip_suffix(';')) {
        let directory = root.with_file_name(name);
        files.extend(Some(directory.with_extension("rs")).filter(|file| file.is_file()));
        if directory.is_dir() {
            collect(&directory, &mut files)?;
        }
    }
    Ok(files)
}

fn has_test(code: &str) -> bool {
    code.lines()
        .filter_map(|line| line.trim_start().strip_prefix("#[")?.split(['(', ']']).next())
        .any(|attribute| attribute == "test" || attribute.ends_with("::test"))
}

/// Whether a doc comment opens a code block that rustdoc compiles.
fn has_doctest(code: &str) -> bool {
    const RUST: [&str; 5] = ["", "rust", "no_run", "should_panic", "compile_fail"];
    code.lines()
        .map(str::trim)
        .filter_map(|line| line.strip_prefix("///").or(line.strip_prefix("//!")))
        .filter_map(|comment| comment.trim_start().strip_prefix("```"))
        .step_by(2)
        .any(|tags| tags.split(',').any(|tag| RUST.contains(&tag)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tests_and_doctests_are_recognized() {
        assert!(has_test("    #[test]") && has_test("#[tokio::test(start_paused = true)]"));
        assert!(!has_test("#[cfg(test)]\n// #[test]"));
        assert!(has_doctest("/// ```\n/// ```") && has_doctest("//! ```compile_fail,E0277"));
        assert!(!has_doctest("//! ```text\n//! a\n//! ```"));
    }

    #[test]
    fn an_empty_test_program_is_reported() {
        let root = crate::step::root().join("ops/e2e/src/lib.rs");
        let (target, mut breaches) = (json!({"test": true, "src_path": root}), Vec::new());
        check(&json!({"packages": [{"targets": [target]}]}), &mut breaches).unwrap();
        assert!(breaches[0].contains("has no test"), "{breaches:?}");
    }

    #[test]
    fn a_test_in_a_module_is_reported_only_if_its_target_skips_tests() {
        let root = crate::step::root().join("ops/xtask/src/main.rs");
        for runs_tests in [true, false] {
            let target = json!({"kind": ["bin"], "test": runs_tests, "src_path": root});
            let mut breaches = Vec::new();
            check(&json!({"packages": [{"targets": [target]}]}), &mut breaches)
                .expect("the sources are readable");
            assert_eq!(breaches.iter().any(|breach| breach.contains("targets.rs")), !runs_tests);
        }
    }
}
