//! Every kind of problem that a server knows has a section in the manual, and a test that causes it.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use conclave_e2e::repository;
use conclave_testkit::{Cluster, run, wait_for};
use regex::Regex;

#[test]
fn every_kind_has_a_section_and_a_case() {
    let cluster = Cluster::start(1);
    let kinds = wait_for("the metric", || {
        let metrics = cluster.api().metrics();
        // This one is set last.
        let is_complete = metrics.contains("\nconclave_problems_unchecked ");
        is_complete.then(|| captures(r#"\nconclave_problems\{[^}]*id="(\w+)""#, &metrics))
    });
    let page = fs::read_to_string(repository("docs/operate/problems.md")).unwrap();
    let sections = captures(r"\n### `(\w+)`\n", &page);
    assert_eq!(&kinds - &sections, BTreeSet::new(), "kinds without a section");
    assert_eq!(&sections - &kinds, BTreeSet::new(), "sections without a kind");

    let mut grep = Command::new("grep");
    let tests = run(grep.args(["-rh", "", "--include=*.rs"]).arg(repository("ops/e2e/tests")));
    // A `Case`, or a test of another area that waits for the problem.
    let tested = captures(r#"(?:\sid: |\.wait_for\(|const ID: &str = )"(\w+)""#, &tests);
    assert_eq!(&kinds - &tested, BTreeSet::new(), "kinds that no test causes");
}

fn captures(pattern: &str, text: &str) -> BTreeSet<String> {
    Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()).collect()
}
