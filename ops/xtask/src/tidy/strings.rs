//! Features find each other through types, and not through names and texts.

use std::cmp::Ordering;
use std::path::Path;

use super::files::{sources, without_tests};

/// The number of expressions such as `value["name"]` below each directory, outside tests. Most that
/// remain read Vault's open-ended responses. A number may only fall.
const INDEXES: [(&str, usize); 4] =
    [("node/core/", 152), ("client/cli/", 199), ("client/sync-cli/", 3), ("client/sdk/", 46)];

/// The files in `node/core` that compare a field `kind` of something other than a mount with a text.
const OTHER_KINDS: [&str; 12] = [
    "api/lost-access/src/obtained.rs",
    "api/lost-writes/src/findings.rs",
    "api/lost-writes/src/offers.rs",
    "api/lost-writes/src/remedy/untyped.rs",
    "api/sys/src/trash/lost/offer.rs",
    "api/token/src/roles.rs",
    "audit/src/sinks/config.rs",
    "kernel/src/restorable/mod.rs",
    "mount/src/token_fields.rs",
    "plugin-mounts/src/errors.rs",
    "plugin-mounts/src/events.rs",
    "state/src/tokens/wrapping_jwt.rs",
];

/// Reports a changed number of string indexes, tests of a mount's type by its name, and findings
/// whose command is text.
pub(super) fn check(root: &Path, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    let mut counts = INDEXES.map(|_| 0);
    for (file, text) in sources(root)?.iter().filter(|(file, _)| !file.contains("/testing")) {
        let lines = without_tests(file, text).lines().filter(|it| !it.trim().starts_with("//"));
        let code = String::from_iter(lines.flat_map(|line| [line.trim(), " "]));
        if let Some(at) = INDEXES.iter().position(|(directory, _)| file.starts_with(directory)) {
            counts[at] += count_indexes(&code);
        }
        let in_core = file.strip_prefix("node/core/");
        if in_core.is_some_and(|it| compares_mount_type(&code, OTHER_KINDS.contains(&it))) {
            breaches.push(format!(
                "{file} tests a mount's type by name; use the engine's `Facts`, or an enum if \
                 this `kind` is not a mount's"
            ));
        }
        let is_caller = file.starts_with("node/") && !file.starts_with("node/core/mount/");
        if is_caller && code.contains("repair::") && sets_text_command(&code) {
            breaches.push(format!("{file} gives a finding's command as text; use a `Remedy`"));
        }
    }
    for ((directory, limit), count) in INDEXES.into_iter().zip(counts) {
        let advice = match count.cmp(&limit) {
            Ordering::Equal => continue,
            Ordering::Less => format!("lower `INDEXES` in {}", file!()),
            Ordering::Greater => "use a type of `conclave-routes`, or derive `Deserialize`".into(),
        };
        breaches.push(format!("{directory} has {count} string indexes, not {limit}; {advice}"));
    }
    Ok(())
}

/// Counts the indexes that are one string literal. An array such as `&["a"]` is none.
fn count_indexes(code: &str) -> usize {
    let is_index = |(at, _): &(usize, &str)| {
        let follows_value = code[..*at].ends_with(|it: char| is_name(it) || ")]?".contains(it));
        follows_value && code[at + 2..].split_once('"').is_some_and(|(_, it)| it.starts_with(']'))
    };
    code.match_indices("[\"").filter(is_index).count()
}

/// Whether a mount's type is matched, or compared with a literal or a constant. The constant that
/// marks a plugin is no engine's type. Every field `kind` counts, whatever its variable is called,
/// unless the file `has_other_kinds`.
fn compares_mount_type(code: &str, has_other_kinds: bool) -> bool {
    let is_fixed = |operand: &str| {
        let name = operand.split(|it| !is_name(it)).next().unwrap_or_default();
        let is_constant = name.len() > 1 && !name.contains(char::is_lowercase);
        operand.starts_with('"') || (is_constant && name != "MOUNT_KIND")
    };
    let field = if has_other_kinds { "mount.kind" } else { ".kind" };
    [field, "engine.kind()", ".type_name()"].into_iter().any(|subject| {
        code.match_indices(subject).any(|(at, _)| {
            let rest = &code[at + subject.len()..];
            let before = code[..at].trim_end_matches(|it| is_name(it) || it == '.');
            // A field that is matched as it is holds an enum.
            let is_text =
                subject != field || rest.starts_with(".as_str()") || before.ends_with("&*");
            let (before, rest) =
                (before.trim_end_matches(['&', '*']), rest.trim_start_matches(".as_str()"));
            let operators = [" == ", " != ", ".starts_with(", ".ends_with(", ", "];
            let is_call = |it: &&str| *it != ", " || before.ends_with("matches!(");
            let mut operands =
                operators.into_iter().filter(is_call).filter_map(|it| rest.strip_prefix(it));
            (is_text && before.ends_with("match ")) || operands.any(is_fixed)
        })
    })
}

fn sets_text_command(code: &str) -> bool {
    code.split(".command(").skip(1).any(|rest| !rest.starts_with(')'))
}

fn is_name(character: char) -> bool {
    character.is_alphanumeric() || character == '_'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_index_into_a_value_counts() {
        assert_eq!(count_indexes(r#"a["b"]["c"] f()["d"] g()?["e"] h[0]["i"]"#), 5);
        assert_eq!(count_indexes(r#"&["a"] = ["b"] vec!["c"] f(["d"]) a[name]"#), 0);
    }

    #[test]
    fn a_mounts_type_may_be_shown_or_compared_with_another_value() {
        for (code, is_breach) in [
            (r#"mount.kind == "kv""#, true),
            ("self.mount.kind != USERPASS", true),
            (r#"mount.type_name().starts_with("a")"#, true),
            (r#"matches!(mount.kind.as_str(), "a" | "b")"#, true),
            ("match mount.kind.as_str() {", true),
            (r#"mounts.any(|it| it.kind == "kv")"#, true),
            ("match &*found.record.kind {", true),
            ("match row.kind {", false),
            ("row.kind == Kind::Group", false),
            ("mount.kind == other.kind", false),
            ("mount.kind == MOUNT_KIND", false),
            (r#"json!({"type": mount.kind, "a": 1})"#, false),
        ] {
            assert_eq!(compares_mount_type(code, false), is_breach, "{code}");
        }
    }

    #[test]
    fn rendering_a_remedy_sets_no_command() {
        assert!(sets_text_command("finding.command(text)") && !sets_text_command("it.command()"));
    }
}
