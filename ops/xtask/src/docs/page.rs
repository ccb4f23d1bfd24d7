//! Reads a page's examples and the comments that direct them, and compares their output.

use anyhow::{Context, anyhow};
use clap::ValueEnum as _;
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};

use super::fixtures::Fixture;

#[derive(Default)]
pub(super) struct Page {
    pub(super) fixtures: Vec<Fixture>,
    /// The visible and the hidden ones, in order.
    pub(super) examples: Vec<Example>,
    /// The number of `sh` blocks that are marked as manual.
    pub(super) skipped: usize,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Example {
    pub(super) commands: String,
    pub(super) expected: String,
    pub(super) is_repeated: bool,
}

impl Page {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let (mut page, mut replacements) = (Self::default(), Vec::new());
        let (mut comment, mut follows_example) = (String::new(), false);
        let mut events = Parser::new(text);
        while let Some(event) = events.next() {
            let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) = event else {
                if !matches!(event, Event::End(_)) {
                    comment = comment_in(&event).unwrap_or_default().to_owned();
                    page.follow(&comment, &mut replacements)?;
                    follows_example = false;
                }
                continue;
            };
            let mut code = String::new();
            while let Some(Event::Text(text)) = events.next() {
                code.push_str(&text);
            }
            let is_example = &*language == "sh" && comment != "manual";
            if let Some(file) = comment.strip_prefix("file: ") {
                page.push(format!("cat >{file} <<'EOF'\n{code}EOF\n"), false);
            } else if is_example {
                page.push(code, comment == "wait");
            } else if &*language == "sh" {
                page.skipped += 1;
            } else if &*language == "text" && follows_example {
                page.expect(&code)?;
            }
            (comment, follows_example) = (String::new(), is_example);
        }
        for (old, new) in replacements {
            page.replace(&old, &new);
        }
        Ok(page)
    }

    /// Replaces a text in all commands and expected lines.
    pub(super) fn replace(&mut self, old: &str, new: &str) {
        for Example { commands, expected, .. } in &mut self.examples {
            (*commands, *expected) = (commands.replace(old, new), expected.replace(old, new));
        }
    }

    fn follow(
        &mut self,
        comment: &str,
        replacements: &mut Vec<(String, String)>,
    ) -> anyhow::Result<()> {
        match comment.split_once(": ") {
            Some(("run", commands)) => self.push(format!("{commands}\n"), false),
            Some(("prints", line)) => self.expect(&format!("{line}\n"))?,
            Some(("replace", rule)) => {
                let (old, new) = rule.split_once(" => ").context("write `replace: OLD => NEW`")?;
                replacements.push((old.to_owned(), new.to_owned()));
            }
            Some(("fixtures", names)) => {
                for name in names.split(' ') {
                    let fixture = Fixture::from_str(name, false);
                    self.fixtures.push(fixture.map_err(|_| anyhow!("no fixture `{name}`"))?);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn push(&mut self, commands: String, is_repeated: bool) {
        self.examples.push(Example { commands, expected: String::new(), is_repeated });
    }

    fn expect(&mut self, lines: &str) -> anyhow::Result<()> {
        self.examples.last_mut().context("no example before `prints`")?.expected += lines;
        Ok(())
    }
}

fn comment_in<'a>(event: &'a Event<'_>) -> Option<&'a str> {
    let Event::Html(html) = event else { return None };
    html.trim().strip_prefix("<!-- ")?.strip_suffix(" -->")
}

/// Whether `output` has the expected lines, in order. Differences in spacing are ignored.
pub(super) fn contains(output: &str, expected: &str) -> bool {
    let normalize = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut lines = output.lines().map(normalize);
    expected.lines().map(normalize).all(|pattern| lines.any(|line| matches(&line, &pattern)))
}

fn matches(line: &str, pattern: &str) -> bool {
    let Some((head, tail)) = pattern.split_once("...") else { return line == pattern };
    line.strip_prefix(head).is_some_and(|rest| {
        (0..=rest.len()).filter_map(|start| rest.get(start..)).any(|rest| matches(rest, tail))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn extracts_commands_with_their_output() {
        let page = "<!-- manual -->\n```sh\nskipped\n```\n```text\nignored\n```\n\
                    ```sh\none\n```\n\n```text\n1\n```\n\
                    ```sh\ntwo\n```\nProse.\n```text\nunrelated\n```\n";
        let example = |commands: &str, expected: &str| Example {
            commands: commands.into(),
            expected: expected.into(),
            is_repeated: false,
        };
        assert_eq!(
            Page::parse(page).unwrap().examples,
            [example("one\n", "1\n"), example("two\n", "")]
        );
    }

    #[test]
    fn extracts_hidden_and_repeated_blocks() {
        let page = "<!-- run: one -->\n<!-- run: two -->\n\n<!-- wait -->\n```sh\nthree\n```\n";
        let found = Vec::from_iter(
            Page::parse(page).unwrap().examples.into_iter().map(|it| (it.commands, it.is_repeated)),
        );
        assert_eq!(
            found,
            [("one\n".into(), false), ("two\n".into(), false), ("three\n".into(), true)]
        );
    }

    #[test]
    fn follows_the_other_comments() {
        let page = "<!-- fixtures: machines vault -->\n<!-- file: a.hcl -->\n```hcl\nold\n```\n\
                    ```sh\necho old\n```\n<!-- prints: old -->\n<!-- replace: old => new -->\n";
        let page = Page::parse(page).unwrap();
        assert_eq!(page.fixtures, [Fixture::Machines, Fixture::Vault]);
        let found = Vec::from_iter(page.examples.iter().map(|it| (&*it.commands, &*it.expected)));
        assert_eq!(found, [("cat >a.hcl <<'EOF'\nnew\nEOF\n", ""), ("echo new\n", "new\n")]);
        for wrong in ["fixtures: none", "replace: old", "prints: first"] {
            assert!(Page::parse(&format!("<!-- {wrong} -->\n")).is_err(), "{wrong}");
        }
    }

    #[test]
    fn compares_whole_lines_in_order() {
        let output = "version    12\nerror: permission denied.\n";
        assert!(contains(output, "version 12\n...permission denied...\n"));
        assert!(!contains(output, "version 1\n"));
        assert!(!contains(output, "error...\nversion 12\n"));
    }
}
