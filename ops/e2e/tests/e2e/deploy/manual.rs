//! The examples in the manual.

use std::process::Command;

/// A page's code blocks in one language, except those marked as manual.
pub(crate) fn blocks(page: &str, language: &str) -> Vec<String> {
    let page =
        crate::deploy::source(&format!("docs/{page}.md")).replace("<!-- manual -->\n```", "```-");
    let opening = format!("{language}\n");
    let blocks = page.split("```").skip(1).step_by(2);
    blocks.filter_map(|block| block.strip_prefix(&opening).map(str::to_owned)).collect()
}

/// Runs a page's shell examples.
#[track_caller]
pub(crate) fn run(page: &str, mut shell: Command) {
    conclave_e2e::run(shell.args(["-ec", &blocks(page, "sh").concat()]));
}
