//! The command table in `docs/reference/cli.md` names every command of the CLI, and no other.
//!
//! The commands come from the golden help texts, which the CLI's tests compare with the program.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context;

const PAGE: &str = "docs/reference/cli.md";
const HELP: &str = "client/cli/tests/golden/help";

/// Reports commands that only the CLI or only the page has.
pub(super) fn check(root: &Path, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    let page = std::fs::read_to_string(root.join(PAGE)).context(PAGE)?;
    let (documented, existing) = (documented(&page), existing(&root.join(HELP), "conclave")?);
    for command in existing.difference(&documented) {
        breaches.push(format!("{PAGE} does not list `{command}`"));
    }
    for command in documented.difference(&existing) {
        breaches.push(format!("{PAGE} lists `{command}`, which has no golden help file"));
    }
    Ok(())
}

/// The commands in the table's first column, and below each the subcommands in its second.
fn documented(page: &str) -> BTreeSet<String> {
    let section = page.split("\n## ").find(|section| section.starts_with("Commands\n"));
    let mut commands = BTreeSet::new();
    for row in section.unwrap_or_default().lines().filter(|line| line.starts_with('|')) {
        let quoted = |column| row.split('|').nth(column).unwrap_or_default().split('`');
        for command in quoted(1).skip(1).step_by(2) {
            let subcommands = quoted(2).skip(1).step_by(2);
            commands.extend(subcommands.map(|name| format!("conclave {command} {name}")));
            commands.insert(format!("conclave {command}"));
        }
    }
    commands
}

/// All commands below `parent` that a help text lists.
fn existing(directory: &Path, parent: &str) -> anyhow::Result<BTreeSet<String>> {
    let file = directory.join(format!("{}.txt", parent.replace(' ', "-")));
    let help = std::fs::read_to_string(&file).with_context(|| file.display().to_string())?;
    let list = help.split("\n\n").find_map(|section| section.strip_prefix("Commands:\n"));
    let names = list.unwrap_or_default().lines().filter_map(|line| line.split(' ').nth(2));
    let mut commands = BTreeSet::new();
    for name in names.filter(|name| !["", "help"].contains(name)) {
        let command = format!("{parent} {name}");
        commands.extend(existing(directory, &command)?);
        commands.insert(command);
    }
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_missing_and_invented_commands() {
        let root = tempfile::tempdir().unwrap();
        let files = [
            (PAGE.to_owned(), "# CLI\n\n## Commands\n\n| `kv` | `got` | Like `read` |\n"),
            (format!("{HELP}/conclave.txt"), "Usage\n\nCommands:\n  kv    KV\n  help  Help\n"),
            (format!("{HELP}/conclave-kv.txt"), "Usage\n\nCommands:\n  get  Read\n"),
            (format!("{HELP}/conclave-kv-get.txt"), "Usage\n"),
        ];
        for (name, text) in files {
            let file = root.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let mut breaches = Vec::new();
        check(root.path(), &mut breaches).unwrap();
        let expected = [
            "docs/reference/cli.md does not list `conclave kv get`",
            "docs/reference/cli.md lists `conclave kv got`, which has no golden help file",
        ];
        assert_eq!(breaches, expected);
    }
}
