//! Finds the goal of a finding that has only a command: one that version 0.3.0 stored, or one of an
//! engine that does not use [`Remedy`](conclave_mount::repair::Remedy).

use conclave_mount::repair::{Leaked, VersionChange};

use super::Goal;
use crate::findings::StoredFinding;

/// Parses the commands that version 0.3.0 wrote. Any other leaves its finding open.
pub(super) fn goal(finding: &StoredFinding) -> Option<Goal> {
    let (object, words) = (&finding.object, words(&finding.command));
    // Their command may be only the first step, such as a read or the permission to delete.
    if finding.kind.ends_with("-deletion") {
        return Some(Goal::Absent(object.clone()));
    }
    let words = words.iter().map(String::as_str).skip_while(|it| *it != "conclave").skip(1);
    Some(match Vec::from_iter(words).as_slice() {
        ["delete", path] => Goal::Absent((*path).into()),
        ["write" | "patch", path, fields @ ..] if !fields.is_empty() => {
            let path = path.strip_suffix("/config").filter(|it| it == object).unwrap_or(path);
            Goal::Fields(path.into(), assignments(fields)?)
        }
        ["kv", verb, versions, path] => {
            let changes = [VersionChange::Destroy, VersionChange::Delete, VersionChange::Undelete];
            let change = changes.into_iter().find(|it| it.verb() == *verb)?;
            let numbers = versions.strip_prefix("-versions=")?.split(',');
            let numbers = numbers.map(|it| it.parse().ok()).collect::<Option<_>>()?;
            Goal::Versions((*path).into(), change, numbers)
        }
        ["token", "revoke", "-accessor", accessor] => Goal::TokenRevoked((*accessor).into()),
        ["access", "leak", "revoke", since, credential] => {
            let leaked = match credential.split_once('=')? {
                ("-accessor", accessor) => Leaked::Token(accessor.into()),
                ("-secret-id-accessor", accessor) => Leaked::SecretId(accessor.into()),
                _ => return None,
            };
            Goal::LeakRevoked(leaked, since.strip_prefix("-since=")?.into())
        }
        ["trash", "purge", id] => Goal::Purged(id.strip_prefix("-id=")?.into()),
        _ => return None,
    })
}

fn assignments(words: &[&str]) -> Option<Vec<(String, String)>> {
    let split = |word: &&str| word.split_once('=').map(|(name, it)| (name.into(), it.into()));
    words.iter().map(split).collect()
}

/// Splits a command as a shell does.
fn words(command: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut characters = command.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (None, ' ') => words.push(std::mem::take(&mut word)),
            (None, '\'' | '"') => quote = Some(character),
            (None | Some('"'), '\\') => word.extend(characters.next()),
            _ if quote == Some(character) => quote = None,
            _ => word.push(character),
        }
    }
    words.push(word);
    words
}

#[cfg(test)]
mod tests {
    use conclave_mount::repair::{Finding, Remedy, Severity, Status};

    use super::*;

    #[test]
    fn a_command_of_the_last_release_has_the_goal_of_its_remedy() {
        let since = || "2026-01-01T00:00:00Z".to_owned();
        for (command, remedy) in [
            ("delete 'a b'", Remedy::Delete("a b".into())),
            ("write a b='c,d'", Remedy::write("a", [("b", "c,d")])),
            ("patch a b=c", Remedy::patch("a", "b", "c")),
            ("write o/config b=1", Remedy::configure("o", [("b", 1)])),
            (
                "kv destroy -versions=1,2 a",
                Remedy::ChangeVersions("a".into(), VersionChange::Destroy, vec![1, 2]),
            ),
            ("token revoke -accessor a", Remedy::RevokeToken("a".into())),
            (
                "access leak revoke -since=2026-01-01T00:00:00Z -secret-id-accessor=a",
                Remedy::RevokeLeak(Leaked::SecretId("a".into()), since()),
            ),
            ("trash purge -id=a", Remedy::PurgeTrash("a".into())),
        ] {
            let finding = Finding::new(Severity::Warning, Status::NeedsOperator, "k", "o", "");
            let goals =
                [finding.clone().command(format!("conclave {command}")), finding.remedy(remedy)]
                    .map(|it| Goal::of(&StoredFinding::leading(&it, 1)));
            assert!(goals[0].is_some() && goals[0] == goals[1], "{command}");
        }
    }
}
