//! A release that loses all its volumes refuses to start empty, and is restored as the manual says.

use std::fs;
use std::process::Command;

use conclave_e2e::run;
use conclave_testkit::{ApiServer, program, wait_until};
use serde_json::json;

use super::chart::Release;
use super::kubelet::Pod;
use crate::deploy::{manual, wait_for_members};

#[test]
#[ignore = "needs etcd, gpg, helm, kube-apiserver, openssl"]
fn a_release_that_lost_its_volumes_waits_for_a_restore() {
    let kube = ApiServer::start();
    kube.create("/api/v1/namespaces", json!({"metadata": {"name": "shop"}}));
    let keyring = tempfile::tempdir().unwrap();
    let gpg = |script: &str| {
        let [gpg, gpgconf] = ["gpg", "gpgconf"].map(|name| program(name).display().to_string());
        let script = script.replace("gpg", &format!("{gpg} --batch --quiet --passphrase ''"));
        let script = format!("trap '{gpgconf} --kill all' EXIT; {script}");
        run(Command::new("sh").args(["-ec", &script]).env("GNUPGHOME", keyring.path()))
    };
    let key = gpg("gpg --quick-gen-key anna future-default default never; gpg --export | base64");
    let keys = format!("--set-json=initialize.recoveryShares.pgpKeys={}", json!([key]));
    let mut release = Release::install(kube, &[&keys]);
    let stored = release.admin.get("sys/rotate/recovery/backup");
    let encrypted = stored["data"]["keys_base64"].as_object().unwrap().values().next().unwrap();
    assert!(gpg(&format!("echo {} | base64 -d | gpg -d", encrypted[0])).len() >= 64);

    release.admin.post("secret/data/app", json!({"data": {"a": "b"}}));
    let backup = release.kube.file("backup.snap");
    run(release.shell().args(["-ec", "conclave operator snapshot save \"$0\""]).arg(&backup));
    let Release { admin, pods, processes, kubelet, kube, .. } = &mut release;
    let is_recorded = || {
        let record = kube.get("/api/v1/namespaces/conclave/configmaps/conclave-cluster");
        record["data"]["cluster_id"] == admin.get("sys/seal-status")["cluster_id"]
    };
    wait_until("the cluster's ID to be recorded", is_recorded);
    let mut upgrade = kube.helm();
    upgrade.args(["upgrade", "conclave"]).arg(conclave_e2e::repository("ops/helm/conclave"));
    run(upgrade.args(["--namespace=conclave", "--reuse-values"]));
    assert!(is_recorded(), "an upgrade keeps the record");

    processes.clear();
    let pods = Vec::from_iter(pods[..4].iter().map(|pod| kubelet.pod(kube, pod.clone())));
    pods.iter().for_each(|pod| fs::remove_dir_all(&pod.root).unwrap());
    processes.extend(pods.iter().map(Pod::start));
    wait_until("the first pod to refuse", || {
        let log = fs::read_to_string(pods[0].root.join("log")).unwrap();
        log.contains("the ConfigMap conclave-cluster records the cluster")
    });

    fs::write(pods[0].root.join("backup.snap"), fs::read(backup).unwrap()).unwrap();
    let container = &pods[0].object["spec"]["containers"][0];
    let steps = manual::blocks("operate/kubernetes#If the volumes are lost", "sh");
    let step = |script: &str| {
        let script = script.replace("kubectl -n conclave exec -i conclave-0 -- ", "");
        pods[0].exec(container, &[json!("/bin/sh"), json!("-ec"), json!(script)])
    };
    let token = run(&mut step(&format!("{}echo $TOKEN", steps[0])));
    pods.iter().for_each(Pod::wait_for_probes);
    run(step(&steps[1]).env("TOKEN", token));
    admin.retrying(&[403, 503]).wait_for("secret/data/app", |it| it["data"]["data"]["a"] == "b");
    wait_for_members(admin, 3, 1);
    wait_until("the new cluster's ID to be recorded", is_recorded);
}
