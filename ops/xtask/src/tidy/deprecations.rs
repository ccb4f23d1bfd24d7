//! Nothing in the workspace uses an item of a crate's `deprecated` module.
//!
//! The compiler reports each use of a `#[deprecated]` item, so only those modules and their
//! re-exports may silence that lint. The attribute has no effect on `pub use … as Alias`, so this
//! rule also searches the imports for such aliases.

use std::path::Path;

use super::files::sources;
use super::words::without_strings;

/// Files that call a deprecated function of another project.
const EXEMPT: [&str; 2] =
    ["benches/src/runtime.rs", "client/workstation/src/memory_files/namespace.rs"];

/// Reports the files that silence the lint or import an alias.
pub(super) fn check(root: &Path, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    let (adapters, others): (Vec<_>, Vec<_>) = sources(root)?
        .into_iter()
        .map(|(file, text)| (file, code(&text)))
        .partition(|(file, _)| file.contains("/src/deprecated"));
    let aliases: Vec<_> = adapters.iter().flat_map(|(_, code)| aliases(code)).collect();
    for (file, code) in &others {
        if silences_lint(code) && !EXEMPT.contains(&file.as_str()) {
            breaches.push(format!("{file} silences `deprecated`; use the item's replacement"));
        }
        for alias in imports(code).filter(|name| aliases.contains(name)) {
            breaches.push(format!("{file} imports the deprecated alias `{alias}`"));
        }
    }
    Ok(())
}

/// Removes string literals, comments and indentation.
fn code(text: &str) -> String {
    let text = without_strings(text);
    let lines = text.lines().map(|line| line.split_once("//").map_or(line, |(code, _)| code));
    lines.flat_map(|line| ["\n", line.trim()]).collect()
}

/// Whether an attribute allows the lint for anything but a re-export.
fn silences_lint(code: &str) -> bool {
    code.match_indices("#[").chain(code.match_indices("#![")).any(|(start, _)| {
        let Some((attribute, rest)) = code[start..].split_once(']') else { return false };
        let has = |names: [&str; 2]| words(attribute).any(|word| names.contains(&word));
        let item = rest.lines().find(|line| !line.is_empty() && !line.starts_with('#'));
        let is_reexport =
            attribute.starts_with("#[") && item.is_some_and(|item| item.starts_with("pub use "));
        has(["allow", "expect"]) && has(["deprecated", "warnings"]) && !is_reexport
    })
}

/// The names that re-exports introduce with `as`.
fn aliases(code: &str) -> impl Iterator<Item = &str> {
    let renames = statements(code, "\npub use ").flat_map(|paths| paths.split(" as ").skip(1));
    renames.filter_map(|rest| words(rest).next())
}

/// The names in the imports from other crates of the workspace.
fn imports(code: &str) -> impl Iterator<Item = &str> {
    statements(code, "\nuse conclave_").flat_map(words)
}

fn statements<'a>(code: &'a str, start: &'static str) -> impl Iterator<Item = &'a str> {
    code.split(start).skip(1).filter_map(|rest| rest.split(';').next())
}

fn words(code: &str) -> impl Iterator<Item = &str> {
    code.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reexport_may_silence_the_lint() {
        for (text, is_breach) in [
            ("#[expect(deprecated)]\nfn f() {}", true),
            ("#[allow(\n    unused,\n    deprecated,\n)]\nuse a::B;", true),
            ("#[cfg_attr(test, allow(warnings))]\nmod a;", true),
            ("parse(r#\"a\"#).expect(\"b\").warnings[0]", false),
            ("#![expect(deprecated)]\npub use a::B;", true),
            ("#[expect(deprecated)]\n#[doc(hidden)]\npub use deprecated::B;", false),
            ("#[expect(unused, reason = \"deprecated\")] // #[allow(deprecated)]\nmod a;", false),
        ] {
            assert_eq!(silences_lint(&code(text)), is_breach, "{text}");
        }
    }

    #[test]
    fn aliases_and_imports_are_found() {
        let code = code("pub use a::{\n    B as C, D,\n};\nuse conclave_e::F;\nuse g::H as I;");
        assert_eq!(Vec::from_iter(aliases(&code)), ["C"]);
        assert_eq!(Vec::from_iter(imports(&code)), ["e", "F"]);
    }
}
