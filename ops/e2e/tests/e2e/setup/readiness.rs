//! From `conclaved setup` to a cluster that is ready for real secrets.

use conclave_e2e::run;
use serde_json::json;

use super::machine::{Machine, text};
use crate::doctor::stored::{accept, invitation_in};
use crate::doctor::{Doctor, Problem};

#[test]
fn a_new_server_lists_nothing_after_its_remedies_and_a_dismissal_is_none() {
    let machine = Machine::new();
    let printed = machine.set_up("--admin anna --safeguards");
    let server = machine.start();
    let anna = machine.accept(text(&printed["link"]));
    let doctor = Doctor::new(&anna);
    let expected = ["key_unproven", "no_offsite_backup", "too_few_administrators"];
    let report = doctor.wait_until("the first backups", |report| {
        report.problems.iter().map(|it| &*it.id).eq(expected)
    });
    let [key, backup, administrators]: [Problem; 3] = report.problems.try_into().unwrap();

    let shares = Vec::from_iter(printed["shares"].as_array().unwrap().iter().map(text));
    doctor.run_remedy(&key, &(shares[..2].join("\n") + "\n"));
    // The test has no second machine, which only `-force` accepts.
    let mut prove = doctor.shell(&format!("{} -force", backup.remedy.command));
    run(prove.current_dir(machine.path("backups")));
    let dismissal = json!({"id": administrators.id, "ttl": "1h", "reason": "alone"});
    anna.post("sys/problems/dismiss", dismissal);
    let report = doctor.wait_until("an empty list", |report| report.problems.is_empty());
    assert_eq!(report.ready_for_secrets, Some(false));
    accept(&anna, invitation_in(&doctor.run_remedy(&administrators, "")));

    let check_ready = || {
        let report = doctor.wait_until("readiness", |it| it.ready_for_secrets == Some(true));
        let listed = report.problems.len() + report.dismissed.len() + report.unchecked.len();
        assert_eq!((report.exit_code, listed), (0, 0), "{report:#?}");
    };
    check_ready();
    drop(server);
    let _server = machine.start();
    machine.wait_until_ready();
    check_ready();
}
