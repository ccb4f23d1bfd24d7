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
    let mut tested = captures(r#"(?:Case \{\s*id: |\.wait_for\()"(\w+)""#, &tests);
    for (id, file) in ELSEWHERE {
        let source = fs::read_to_string(repository(file)).unwrap();
        assert!(kinds.contains(*id) && source.contains(id), "{file} does not test {id}");
        tested.insert((*id).into());
    }
    assert_eq!(
        &kinds - &tested,
        BTreeSet::new(),
        "add a `Case` for each, or a line to `ELSEWHERE`"
    );
}

fn captures(pattern: &str, text: &str) -> BTreeSet<String> {
    Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// The kinds that have neither a `Case` nor a call of `Doctor::wait_for`, and the file of their test.
const ELSEWHERE: &[(&str, &str)] = &[];
