//! Which pages are run: all that have `sh` blocks, except those in the table of exceptions.

use std::path::Path;

use anyhow::Context;

use super::fixtures::Fixture;
use super::page::Page;

/// Each line has a page, and either the test that runs it or the reason why none does.
const EXCEPTIONS: &str = "ops/xtask/page-exceptions.txt";

/// Directories whose commands are for contributors, or are generated.
const EXEMPT: [&str; 3] = ["docs/develop", "docs/reference/commands", "docs/reference/routes"];

/// A page for a newcomer must not use these words.
const JARGON: [&str; 3] = ["mount", "entit", "accessor"];

/// The pages that `cargo xtask docs` runs.
///
/// # Errors
/// A file cannot be read.
pub(crate) fn tested_pages(root: &Path) -> anyhow::Result<Vec<String>> {
    let (exceptions, mut pages) = (exceptions(root)?, with_commands(root)?);
    pages.retain(|page| !exceptions.iter().any(|(excepted, _)| excepted == page));
    Ok(pages)
}

/// Reports pages whose commands no test would run, and outdated exceptions.
///
/// # Errors
/// A file cannot be read.
pub(crate) fn check(root: &Path, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    let pages = with_commands(root)?;
    for (page, reason) in exceptions(root)? {
        let topic = page.trim_start_matches("docs/").trim_end_matches(".md");
        let names_page =
            |test| std::fs::read_to_string(root.join(test)).is_ok_and(|it| it.contains(topic));
        if !pages.contains(&page) {
            breaches.push(format!("{EXCEPTIONS} lists {page}, which has no `sh` block"));
        } else if reason.is_empty() {
            breaches.push(format!("{EXCEPTIONS} gives no reason for {page}"));
        } else if reason.strip_prefix("Run by ").is_some_and(|test| !names_page(test)) {
            breaches.push(format!("{EXCEPTIONS} has a test for {page} that does not name it"));
        }
    }
    for name in tested_pages(root)? {
        if let Some(fault) = fault(&name, &std::fs::read_to_string(root.join(&name))?) {
            breaches.push(format!("{name}: {fault}"));
        }
    }
    Ok(())
}

fn fault(name: &str, text: &str) -> Option<String> {
    let page = match Page::parse(text) {
        Ok(page) => page,
        Err(error) => return Some(error.to_string()),
    };
    if page.examples.is_empty() {
        Some(format!("no test runs its commands; run one, or give a reason in {EXCEPTIONS}"))
    } else if name.starts_with("docs/runbooks/") && page.skipped > 0 {
        Some("a runbook must run as a whole".to_owned())
    } else if page.fixtures.contains(&Fixture::Newcomer) {
        let word = JARGON.into_iter().find(|word| text.to_lowercase().contains(word))?;
        Some(format!("a newcomer does not know {word:?}"))
    } else {
        None
    }
}

fn exceptions(root: &Path) -> anyhow::Result<Vec<(String, String)>> {
    let table = std::fs::read_to_string(root.join(EXCEPTIONS)).context(EXCEPTIONS)?;
    let rows = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let rows = rows.map(|line| line.split_once(' ').unwrap_or((line, "")));
    Ok(rows.map(|(page, reason)| (page.to_owned(), reason.trim().to_owned())).collect())
}

/// The README and the manual's pages, if they have an `sh` block.
fn with_commands(root: &Path) -> anyhow::Result<Vec<String>> {
    let (mut paths, mut pages) = (vec!["README.md".to_owned(), "docs".to_owned()], Vec::new());
    while let Some(name) = paths.pop() {
        let path = root.join(&name);
        if path.is_dir() && !EXEMPT.contains(&name.as_str()) {
            for entry in std::fs::read_dir(&path)? {
                paths.push(format!("{name}/{}", entry?.file_name().display()));
            }
        } else if path.extension().is_some_and(|extension| extension == "md")
            && std::fs::read_to_string(&path)?.lines().any(|line| line.trim() == "```sh")
        {
            pages.push(name);
        }
    }
    pages.sort();
    Ok(pages)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_with_commands_is_run_or_has_a_reason() {
        let root = tempfile::tempdir().unwrap();
        let (run, manual) = ("```sh\ntrue\n```\n", "<!-- manual -->\n```sh\ntrue\n```\n");
        let table = "# Comment\ndocs/cloud.md  Needs an account\ndocs/gone.md  Old\ndocs/bare.md\n\
                     docs/own.md  Run by test.rs\ndocs/other.md  Run by test.rs\n";
        let mut files = vec![
            (EXCEPTIONS, table.to_owned()),
            ("test.rs", "run(\"own\")".to_owned()),
            ("README.md", "No commands.\n".to_owned()),
            ("docs/manual.md", manual.to_owned()),
            ("docs/develop/manual.md", manual.to_owned()),
            ("docs/runbooks/part.md", format!("{run}{manual}")),
            ("docs/start.md", format!("<!-- fixtures: newcomer -->\n\nA mount.\n\n{run}")),
        ];
        let plain =
            ["docs/bare.md", "docs/cloud.md", "docs/new.md", "docs/other.md", "docs/own.md"];
        files.extend(plain.map(|name| (name, run.to_owned())));
        for (name, text) in files {
            let file = root.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let tested = ["docs/manual.md", "docs/new.md", "docs/runbooks/part.md", "docs/start.md"];
        assert_eq!(tested_pages(root.path()).unwrap(), tested);
        let mut breaches = Vec::new();
        check(root.path(), &mut breaches).unwrap();
        let expected = [
            "TABLE lists docs/gone.md, which has no `sh` block",
            "TABLE gives no reason for docs/bare.md",
            "TABLE has a test for docs/other.md that does not name it",
            "docs/manual.md: no test runs its commands; run one, or give a reason in TABLE",
            "docs/runbooks/part.md: a runbook must run as a whole",
            "docs/start.md: a newcomer does not know \"mount\"",
        ];
        assert_eq!(breaches, expected.map(|breach| breach.replace("TABLE", EXCEPTIONS)));
    }
}
