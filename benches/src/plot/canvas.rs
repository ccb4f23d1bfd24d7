//! The size, fonts and colors of all plots, and their CSV input.

use std::path::Path;

use anyhow::Context;
use plotters::style::{RGBColor, TextStyle};

/// In pixels.
pub(super) const SIZE: (u32, u32) = (960, 420);
pub(super) const TEXT: RGBColor = RGBColor(60, 60, 60);
pub(super) const GRID: RGBColor = RGBColor(225, 225, 225);
pub(super) const BAND: RGBColor = RGBColor(240, 244, 250);
/// One color per line, distinguishable with color blindness.
pub(super) const LINES: [RGBColor; 3] =
    [RGBColor(0, 90, 181), RGBColor(220, 50, 32), RGBColor(0, 140, 100)];

pub(super) fn caption() -> TextStyle<'static> {
    TextStyle::from(("sans-serif", 16)).color(&TEXT)
}

pub(super) fn label() -> TextStyle<'static> {
    TextStyle::from(("sans-serif", 11)).color(&TEXT)
}

/// A CSV table with a header row. Fields must not contain commas.
pub(super) struct Table {
    columns: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(path)?;
        Self::parse(&text).with_context(|| format!("{} is not a valid table", path.display()))
    }

    fn parse(text: &str) -> anyhow::Result<Self> {
        let split = |line: &str| line.split(',').map(|field| field.trim().to_owned()).collect();
        let mut lines =
            text.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'));
        let columns: Vec<String> = split(lines.next().context("it is empty")?);
        let rows: Vec<Vec<String>> = lines.map(split).collect();
        anyhow::ensure!(rows.iter().all(|row| row.len() == columns.len()), "a row is truncated");
        Ok(Self { columns, rows })
    }

    /// The fields of one column.
    pub(super) fn strings(&self, name: &str) -> anyhow::Result<Vec<&str>> {
        let at = self.columns.iter().position(|column| column == name);
        let at = at.with_context(|| format!("no column {name:?}"))?;
        Ok(self.rows.iter().map(|row| row[at].as_str()).collect())
    }

    /// The numbers of one column.
    pub(super) fn numbers(&self, name: &str) -> anyhow::Result<Vec<f64>> {
        let strings = self.strings(name)?;
        let parsed: Result<_, _> = strings.iter().map(|text| text.parse::<f64>()).collect();
        parsed.with_context(|| format!("column {name:?} is not numeric"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_parses_and_rejects_invalid_input() {
        let table = Table::parse("# taken then\na,b\n1,x\n2.5,y\n").expect("a table");
        assert_eq!(table.numbers("a").expect("numbers"), [1.0, 2.5]);
        assert_eq!(table.strings("b").expect("texts"), ["x", "y"]);
        assert!(table.numbers("b").is_err());
        assert!(table.strings("c").is_err());
        assert!(Table::parse("a,b\n1\n").is_err());
    }
}
