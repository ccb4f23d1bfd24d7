//! `conclave policy lint`.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};

use super::arguments::read_text;
use super::rules::{Finding, check};
use crate::{Context, Failure, Format, Output, exit};

#[derive(Debug, Args)]
pub(crate) struct Lint {
    /// Policy file, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Do not check the paths against the server's mounts
    #[arg(long)]
    offline: bool,
}

impl Lint {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let text = read_text(&self.file)?;
        let (mut findings, mut note) = (check(&text), "");
        if findings.is_empty() && !self.offline {
            match super::mounts::check(context, &text).await {
                Some(found) => findings = found,
                None => note = NOT_CHECKED,
            }
        }
        Ok(render(&self.file.display().to_string(), &findings, format).with_notes(note))
    }
}

/// Prints `file:line:column: message`, which editors parse. Any finding exits with 1.
fn render(file: &str, findings: &[Finding], format: Format) -> Output {
    let code = if findings.is_empty() { exit::SUCCESS } else { exit::LOCAL_ERROR };
    if !format.is_table() {
        let list: Vec<Value> = findings
            .iter()
            .map(|Finding { position, message }| {
                json!({ "line": position.line, "column": position.column, "message": message })
            })
            .collect();
        return Output::document(format, &Value::Array(list)).with_code(code);
    }
    if findings.is_empty() {
        return Output::new(format!("Success! No findings in policy: {file}\n"));
    }
    let line = |Finding { position, message }: &Finding| format!("{file}:{position}: {message}\n");
    Output::new(findings.iter().map(line).collect()).with_code(code)
}

const NOT_CHECKED: &str = "Paths were not checked for wildcards and engines. That needs a \
                           server, and a token that may use sys/policies/lint.\n";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    #[test]
    fn findings_match_the_golden_output() {
        let findings = check("path \"a\" {\n  capabilities = [\"reed\"]\n  cap = 1\n}\n");
        let table = render("p.hcl", &findings, Format::Table);
        assert_eq!(table.code, exit::LOCAL_ERROR);
        golden("output/policy-lint.txt", &table.text);
        golden("output/policy-lint.json", &render("p.hcl", &findings, Format::Json).text);
        assert_eq!(render("p.hcl", &[], Format::Table).code, exit::SUCCESS);
    }
}
