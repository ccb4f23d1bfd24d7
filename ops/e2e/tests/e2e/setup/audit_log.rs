//! The size limit of the audit log.

use std::collections::BTreeSet;
use std::fs;

use conclave_e2e::run;

use super::machine::{Machine, fails, text};

#[test]
fn the_log_stays_bounded_and_verifiable_also_after_a_crash_in_a_rotation() {
    let machine = Machine::new();
    let printed = machine.set_up("--admin anna");
    machine.edit_config("= 100000000", "= 2");
    fails(machine.verify(), "rotate_bytes");
    machine.edit_config("= 2\n", "= 20000\n");
    let (log, copy) = (machine.path("logs/audit.log"), machine.path("logs/audit.log.20260101"));
    fs::write(&copy, "the operator's").unwrap();
    let marker = machine.path("logs/.audit.log.deleted-early");
    let files = || {
        let all = fs::read_dir(machine.path("logs")).unwrap().map(|it| it.unwrap().path());
        BTreeSet::from_iter(all.filter(|path| ![&log, &copy, &marker].contains(&path)))
    };
    let server = machine.start();
    let anna = machine.accept(text(&printed["link"]));
    for _ in 0..200 {
        anna.get("auth/token/lookup-self");
    }
    drop(server);
    assert!(files().len() == 9 && !machine.path("logs/audit.log.r00000001").exists());
    assert!(marker.exists(), "setup sets a minimum age");
    assert!(copy.exists() && files().iter().all(|it| it.metadata().unwrap().len() < 40_000));

    fs::rename(&log, machine.path("logs/audit.log.r00009999")).unwrap();
    let report = run(machine.conclave("audit verify").args(files()));
    let crashed_at = report.lines().find_map(|line| sequence_number(line.strip_prefix("Head")?));
    assert!(crashed_at.is_some(), "{report}");
    let server = machine.start();
    // Files this small may rotate away between two anchors, so this needs a new one.
    let anchors = anna.retrying(&[503]).wait_for("sys/audit-anchors", |response| {
        let heads = response["data"]["anchors"][0]["anchors"].as_array();
        heads.and_then(|heads| sequence_number(text(heads.last()?))) > crashed_at
    });
    drop(server);
    let file = machine.path("anchors");
    fs::write(&file, anchors.to_string()).unwrap();
    let report = run(machine.conclave("audit verify -anchors").arg(file).args(files()).arg(&log));
    assert!(report.contains("intact"), "{report}");
}

/// Parses the first part of `SEQ:HASH`.
fn sequence_number(head: &str) -> Option<u64> {
    head.trim().split_once(':')?.0.parse().ok()
}
