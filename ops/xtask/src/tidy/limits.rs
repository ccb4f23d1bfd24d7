//! The figures in `docs/reference/limits.md` equal the constants that they name.
//!
//! A figure names its constant in a comment that directly follows it, or its unit:
//! `8 KiB<!--node/core/kernel/src/pipeline/limits.rs:QUERY_BYTES_MAX-->`. Sizes are compared in
//! bytes and times in milliseconds. A figure without a comment is not checked.

use std::path::Path;

use anyhow::{Context, ensure};

const PAGE: &str = "docs/reference/limits.md";

/// Reports figures that differ from their constants, and comments that name no constant.
pub(super) fn check(root: &Path, breaches: &mut Vec<String>) -> anyhow::Result<()> {
    let page = std::fs::read_to_string(root.join(PAGE)).context(PAGE)?;
    for (start, opening) in page.match_indices("<!--") {
        let reference = page[start + opening.len()..].split("-->").next().unwrap_or_default();
        if let Err(error) = compare(root, &page[..start], reference) {
            breaches.push(format!("{PAGE}: {reference}: {error:#}"));
        }
    }
    Ok(())
}

fn compare(root: &Path, before: &str, reference: &str) -> anyhow::Result<()> {
    let (file, name) = reference.split_once(':').context("expected FILE:CONSTANT")?;
    let source = std::fs::read_to_string(root.join(file))?;
    let actual = constant(&source, name).context("no such constant with a literal value")?;
    let documented = last_figure(before).context("the comment does not follow a figure")?;
    ensure!(actual == documented, "the code has {actual}, but the page has {documented}");
    Ok(())
}

fn constant(source: &str, name: &str) -> Option<u64> {
    let (_, rest) = source.split_once(&format!("const {name}:"))?;
    let (_, expression) = rest.split(';').next()?.split_once('=')?;
    evaluate(expression.trim())
}

/// Evaluates a sum of products and shifts of literals, or a `Duration` of one.
fn evaluate(expression: &str) -> Option<u64> {
    for (constructor, factor) in [("Duration::from_secs", 1000), ("Duration::from_millis", 1)] {
        if let Some(argument) = expression.strip_prefix(constructor) {
            return Some(evaluate(argument)? * factor);
        }
    }
    let literal = |text: &str| text.replace(['_', '(', ')', ' '], "").parse::<u64>().ok();
    let product = |text: &str| text.split('*').map(literal).product::<Option<u64>>();
    let term = |text: &str| {
        let (value, shift) = text.split_once("<<").unwrap_or((text, "0"));
        Some(product(value)? << product(shift)?)
    };
    expression.split('+').map(term).sum()
}

/// The figure at the end of `text`, such as `4,096` or `1.25 MiB`.
fn last_figure(text: &str) -> Option<u64> {
    let mut words = text.rsplit([' ', '\n']);
    let last = words.next()?;
    let (number, factor) = match UNITS.iter().find(|(unit, _)| *unit == last) {
        Some((_, factor)) => (words.next()?, *factor),
        None => (last, 1),
    };
    let decimals = number.split_once('.').map_or(0, |(_, fraction)| fraction.len());
    let digits: u64 = number.replace([',', '.'], "").parse().ok()?;
    Some(digits * factor / 10_u64.pow(decimals.try_into().ok()?))
}

const UNITS: &[(&str, u64)] = &[
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("ms", 1),
    ("s", 1000),
    ("seconds", 1000),
    ("minutes", 60_000),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_wrong_figures_and_missing_constants() {
        let root = tempfile::tempdir().unwrap();
        let source = "const BODY: usize = (1 << 20) + (256 << 10);\n\
                      const WAIT: Duration = Duration::from_secs(30 * 60);\n\
                      const KEYS: usize = 10_000;\n";
        let page = "| 1.25 MiB<!--a.rs:BODY-->, 30 minutes<!--a.rs:WAIT--> |\n\
                    | 1,000<!--a.rs:KEYS--> keys; 5<!--a.rs:GONE-->; many<!--a.rs:KEYS--> |\n";
        std::fs::create_dir_all(root.path().join("docs/reference")).unwrap();
        std::fs::write(root.path().join("a.rs"), source).unwrap();
        std::fs::write(root.path().join(PAGE), page).unwrap();

        let mut breaches = Vec::new();
        check(root.path(), &mut breaches).unwrap();
        let expected = [
            "a.rs:KEYS: the code has 10000, but the page has 1000",
            "a.rs:GONE: no such constant with a literal value",
            "a.rs:KEYS: the comment does not follow a figure",
        ];
        assert_eq!(breaches, expected.map(|breach| format!("{PAGE}: {breach}")));
    }
}
