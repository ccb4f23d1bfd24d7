//! What `conclave doctor` says about a cluster that setup has created.

use std::collections::BTreeSet;

use conclave_e2e::{Api, run};
use conclave_testkit::{wait_for, wait_until};
use serde_json::Value;

use super::joining::{wait_for_ca, wait_for_voters};
use super::machine::{Machine, text};
use crate::doctor::Doctor;
use crate::doctor::stored::{accept, invitation_in};

#[test]
fn after_the_printed_remedies_nothing_is_listed_through_restarts_and_a_failover() {
    let machines = [(); 3].map(|()| Machine::new());
    let first = &machines[0];
    let printed = first.set_up("--admin anna --safeguards");
    let server = first.start();
    let anna = first.accept(text(&printed["link"]));
    follow_the_remedies(first, &anna, &printed);
    let client = |machine: &Machine| machine.api().with_token(anna.token());
    expect_no_problem(&anna);

    drop(server);
    let mut servers = vec![first.start()];
    expect_no_problem(&anna);

    for machine in &machines[1..] {
        machine.set_up(&format!("--join {}", first.join_code()));
        servers.push(machine.start());
        wait_for_ca(machine, first);
    }
    wait_for_voters(&anna, 3);
    machines.iter().for_each(|machine| expect_no_problem(&client(machine)));

    let leads = |machine: &Machine| {
        machine.api().request("GET", "sys/leader", Value::Null).1["is_self"] == true
    };
    let leader = wait_for("a leader", || machines.iter().position(leads));
    drop(servers.remove(leader));
    wait_until("the next leader", || machines.iter().any(leads));
    servers.push(machines[leader].start());
    expect_no_problem(&client(&machines[leader]));
    machines.iter().for_each(|machine| expect_no_problem(&client(machine)));
}

fn follow_the_remedies(machine: &Machine, admin: &Api, printed: &Value) {
    let doctor = Doctor::new(admin);
    let left = BTreeSet::from(["key_unproven", "no_offsite_backup", "too_few_administrators"]);
    let report = doctor.wait_until("the first backups", |report| {
        BTreeSet::from_iter(report.problems.iter().map(|problem| problem.id.as_str())) == left
    });
    assert_eq!((report.exit_code, report.ready_for_secrets), (3, Some(false)));
    let problem = |id| report.find(id).unwrap();

    let shares = Vec::from_iter(printed["shares"].as_array().unwrap().iter().map(text));
    doctor.run_remedy(problem("key_unproven"), &shares.join("\n"));
    accept(admin, invitation_in(&doctor.run_remedy(problem("too_few_administrators"), "")));
    // The remedy is for another machine, and refuses to run on the leader's without this flag.
    let prove = format!("{} -force", problem("no_offsite_backup").remedy.command);
    run(doctor.shell(&prove).current_dir(machine.path("backups")));
}

/// Waits until the node is ready and every check has run. No problem may be listed meanwhile.
#[track_caller]
fn expect_no_problem(api: &Api) {
    api.retrying(&[474, 501, 503]).wait_for_status("sys/health?standbyok=true", 200);
    let doctor = Doctor::new(api);
    let report = doctor.wait_until("every check", |report| {
        assert!(report.problems.is_empty(), "{report:#?}");
        report.unchecked.is_empty()
    });
    assert_eq!((report.exit_code, report.ready_for_secrets), (0, Some(true)));
    wait_until("the status to count none", || {
        run(&mut doctor.shell("conclave status"))
            .split_whitespace()
            .rev()
            .take(2)
            .eq(["0", "Problems"])
    });
}
