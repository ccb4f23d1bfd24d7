//! Checks that relative links in Markdown files point to existing files and headings.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

/// Reports broken links in all Markdown files below `root`.
pub(super) fn check(root: &Path, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    let mut pages = Vec::new();
    collect(root, &mut pages)?;
    pages.sort();
    for page in pages {
        let text = std::fs::read_to_string(&page).with_context(|| page.display().to_string())?;
        let name = page.strip_prefix(root).unwrap_or(&page).display();
        for link in relative_links(&text) {
            if let Some(fault) = fault(&page, &link) {
                breaches.push(format!("{name} links to {link}: {fault}"));
            }
        }
    }
    Ok(())
}

/// Finds Markdown files, except in build output, installed packages and hidden directories.
fn collect(directory: &Path, pages: &mut Vec<PathBuf>) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || name == "target" || name == "node_modules" {
            continue;
        }
        let path = entry.path();
        if entry.file_type()?.is_dir() {
            collect(&path, pages)?;
        } else if path.extension().is_some_and(|extension| extension == "md") {
            pages.push(path);
        }
    }
    Ok(())
}

fn fault(page: &Path, link: &str) -> Option<&'static str> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    if !target.exists() {
        return Some("no such file");
    }
    if anchor.is_empty() || target.extension().is_none_or(|extension| extension != "md") {
        return None;
    }
    let text = std::fs::read_to_string(target).unwrap_or_default();
    (!anchors(&text).contains(anchor)).then_some("no such heading")
}

fn relative_links(text: &str) -> Vec<String> {
    let links = Parser::new_ext(text, Options::ENABLE_TABLES).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url),
        _ => None,
    });
    links.filter(|link| !link.contains([':', '@'])).map(|link| link.to_string()).collect()
}

/// The anchors that GitHub generates for the headings. Repeated headings get `-1`, `-2` and so on.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut heading = String::new();
    for event in Parser::new(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = heading.to_lowercase().replace(' ', "-");
                slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
                let (mut anchor, mut repeats) = (slug.clone(), 0);
                while !anchors.insert(anchor) {
                    repeats += 1;
                    anchor = format!("{slug}-{repeats}");
                }
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_missing_files_and_headings() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("docs")).unwrap();
        let guide = "# Guide\n## The `kv` engine, v2\n## Guide\n```sh\n# comment\n```\n\
                     [up](../README.md) [self](#guide-1) [bad](#guide-2)\n";
        let readme = "[a](docs/guide.md#the-kv-engine-v2) [b](docs) [c](https://example.com/x)\n\
                      `[code](code.md)` ![d](gone.svg) [e][reference]\n\n\
                      | table |\n|---|\n| [f](docs/guide.md#comment) |\n\n[reference]: gone.md\n";
        std::fs::write(root.path().join("docs/guide.md"), guide).unwrap();
        std::fs::write(root.path().join("README.md"), readme).unwrap();

        let mut breaches = Vec::new();
        check(root.path(), &mut breaches).unwrap();
        let expected = [
            "README.md links to gone.svg: no such file",
            "README.md links to gone.md: no such file",
            "README.md links to docs/guide.md#comment: no such heading",
            "docs/guide.md links to #guide-2: no such heading",
        ];
        assert_eq!(breaches, expected);
    }
}
