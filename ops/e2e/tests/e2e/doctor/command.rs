//! The command itself: its output, its exit codes, and what it shows when the list is unavailable.

use std::time::Duration;

use conclave_sdk::{Client, Config, Severity};
use conclave_testkit::{Cluster, Node, Signal, built, free_port, run, start_vault, wait_until};
use serde_json::json;

use super::{Doctor, Fixture};

#[test]
fn a_node_that_cannot_serve_the_list_still_gets_its_remedies() {
    let directory = tempfile::tempdir().unwrap();
    let mut node = Node::new(&built("conclaved"), directory.path(), "one").unwrap();
    node.start().unwrap();
    node.wait_until_listening();
    let (code, text) = node.doctor().output("conclave doctor");
    assert!(code == 2 && text.contains("conclave operator init"), "{code}: {text}");
    assert!(text.contains("the node is not initialized"), "{text}");
    node.doctor().wait_for("node_not_ready");

    let shares = node.init(json!({"secret_shares": 1, "secret_threshold": 1}));
    node.doctor().wait_until_clear("node_not_ready");
    node.api.post("sys/seal", json!({}));
    let doctor = node.doctor();
    let report = doctor.report();
    assert_eq!((report.exit_code, report.ready_for_secrets), (4, None), "{report:#?}");
    assert_eq!((report.unchecked.len(), report.dismissed.len()), (1, 0), "{report:#?}");
    let (_, text) = doctor.output("conclave doctor");
    assert!(text.starts_with("CRITICAL  node_sealed (node one)\n"), "{text}");
    assert!(text.contains("\nNOT CHECKED  "), "{text}");

    doctor.run_remedy(&doctor.wait_for("node_sealed"), &shares[0]);
    doctor.wait_until_clear("node_sealed");

    let closed = format!("http://127.0.0.1:{}", free_port());
    let line = format!("CONCLAVE_MAX_RETRIES=0 conclave doctor -address={closed}");
    let (code, text) = doctor.output(&line);
    assert!(code == 2 && text.contains("cannot reach"), "{code}: {text}");
    let (code, text) = doctor.output(&format!("conclave doctor -address={closed},$CONCLAVE_ADDR"));
    assert_eq!(code, 3, "the second node serves the list: {text}");
}

#[test]
fn a_cluster_without_a_quorum_is_diagnosed_with_and_without_a_token() {
    let cluster = Cluster::start(3);
    for node in &cluster.nodes[1..] {
        node.signal(Signal::KILL).unwrap();
    }
    let anonymous = Doctor::new(&cluster.api().with_token(""));
    let from_health = anonymous.wait_for("no_leader");
    let report = cluster.doctor().wait_until("the cause", |it| it.find("no_leader").is_some());
    let listed = report.find("no_leader").unwrap();
    assert_eq!((&listed.node, &listed.remedy.text), (&from_health.node, &from_health.remedy.text));
    assert!(report.exit_code == 4 && !report.unchecked.is_empty(), "{report:#?}");
}

#[test]
fn a_problem_is_dismissed_and_listed_again() {
    let cluster = Cluster::start(1);
    let doctor = cluster.doctor();
    run(&mut doctor.shell("conclave operator pause"));
    let paused = doctor.wait_for("cluster_paused");
    assert!(paused.namespace.is_empty() && paused.subject.is_empty(), "{paused:#?}");
    for (arguments, expected, message) in [
        ("dismiss cluster_paused -reason=x", 1, "--ttl"),
        ("dismiss cluster_paused -ttl=soon -reason=x", 1, "positive duration"),
        ("dismiss cluster_paused -ttl=1h -reason=", 2, "'reason'"),
        ("dismiss cluster_paused -ttl=1h -reason=x -node=other", 2, "no listed problem"),
        ("dismiss misspelt -ttl=1h -reason=x", 2, "'id'"),
        ("undismiss cluster_paused", 2, "no dismissal"),
        ("-dismissed undismiss cluster_paused", 1, "only to the list"),
        ("-output-policy", 0, r#"path "sys/problems""#),
        ("dismiss cluster_paused -ttl=7d -reason='a move'", 0, "Dismissed 1 problem until 2"),
        ("-dismissed", 3, "DISMISSED  cluster_paused\n"),
        ("-dismissed", 3, ": a move\n"),
        (
            "",
            3,
            "Dismissed: 1; -dismissed shows them.\nThe cluster is not ready for real secrets.\n",
        ),
        ("undismiss cluster_paused", 0, "Listed again: 1 problem.\n  cluster_paused\n"),
        ("", 3, "WARNING  cluster_paused\n"),
    ] {
        let (code, text) = doctor.output(&format!("conclave doctor {arguments}"));
        assert!(code == expected && text.contains(message), "{arguments}: {code}: {text}");
    }

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let config = Config::new([cluster.api().address]).with_token(Cluster::TOKEN);
        let operator = Client::connect(config).await.unwrap().operator();
        let list = operator.problems().await.unwrap();
        let problem = list.problems.iter().find(|problem| problem.id == paused.id).unwrap();
        assert_eq!((problem.severity, list.ready_for_secrets), (Severity::Warning, Some(false)));
        assert_eq!(problem.remedy.command.as_ref(), Some(&paused.remedy.command));
        operator.dismiss_problem(problem, Duration::from_secs(3600), "known").await.unwrap();
        let dismissed = operator.problems().await.unwrap().dismissed;
        assert_eq!(dismissed[0].dismissal.as_ref().unwrap().reason, "known");
        operator.undismiss_problems(&problem.id).await.unwrap();
        assert_eq!(operator.problems().await.unwrap().dismissed, []);
    });
}

#[test]
fn status_counts_the_problems_on_every_node_without_using_the_token() {
    let cluster = Cluster::start(3);
    let root = cluster.api();
    run(&mut cluster.cli(&["operator", "pause"]));
    let token = root.post("auth/token/create", json!({"policies": ["default"], "num_uses": 1}));
    let token = token["auth"]["client_token"].as_str().unwrap();
    root.post("sys/audit/file", json!({"type": "file", "options": {"file_path": "stdout"}}));
    let last_row = |doctor: &Doctor| {
        run(&mut doctor.shell("conclave status")).lines().last().unwrap().to_owned()
    };
    for node in &cluster.nodes {
        let narrow = Doctor::new(&node.api.with_token(token));
        wait_until("the count", || {
            let (row, count) = (last_row(&narrow), cluster.doctor().report().problems.len());
            println!("{row}");
            let words = Vec::from_iter(row.split_whitespace());
            words[..2] == ["Problems", &count.to_string()] && row.contains("1 warning")
        });
        assert!(last_row(&Doctor::new(&node.api.with_token(""))).ends_with("`conclave doctor`"));
        assert!(!run(&mut narrow.shell("conclave status -format=json")).contains("problems"));
    }
    let log = cluster.log();
    assert!(
        log.contains(r#""path":"sys/problems""#) && !log.contains("permission denied"),
        "{log}"
    );
    assert_eq!(root.post("auth/token/lookup", json!({"token": token}))["data"]["num_uses"], 1);
    assert_eq!(cluster.nodes[cluster.leader()].api.get("sys/health").get("problems"), None);

    let (code, text) = Doctor::new(&root.with_token(token)).output("conclave doctor");
    assert!(code == 2 && text.contains("`read` on sys/problems"), "{code}: {text}");
}

#[test]
#[ignore = "needs vault"]
fn vault_is_named_and_gets_no_token() {
    let directory = tempfile::tempdir().unwrap();
    let (_vault, root) = start_vault(directory.path(), "root");
    let token = root.post("auth/token/create", json!({"policies": ["default"], "num_uses": 1}));
    let token = token["auth"]["client_token"].as_str().unwrap();
    let doctor = Doctor::new(&root.with_token(token));
    let (code, text) = doctor.output("conclave doctor");
    assert!(code == 2 && text.contains("the server is Vault"), "{code}: {text}");
    assert!(!run(&mut doctor.shell("conclave status")).contains("Problems"));
    assert_eq!(root.post("auth/token/lookup", json!({"token": token}))["data"]["num_uses"], 1);
}
