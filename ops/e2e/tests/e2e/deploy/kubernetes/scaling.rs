//! Scaling down and up again. The test stops and starts the pods as their controller would.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use conclave_e2e::{Api, repository, run};
use conclave_testkit::wait_until;
use serde_json::json;

use super::chart::Release;
use crate::deploy::wait_for_members;

pub(super) fn lowering_the_values_removes_members_without_a_failed_write(release: &mut Release) {
    let Release { admin, pods, processes, kubelet, kube, .. } = release;
    let pods = Vec::from_iter(pods.iter().map(|pod| kubelet.pod(kube, pod.clone())));
    let address = format!("https://127.0.0.1:{}", pods[0].port("https"));
    let first = Api::new(&address, admin.token(), admin.ca_file());
    let voters = "/apis/apps/v1/namespaces/conclave/statefulsets/conclave";
    let template = || kube.get(voters)["spec"]["template"].take();
    let before = template();
    let upgrade = |values: &str| {
        let mut helm = kube.helm();
        helm.args(["upgrade", "conclave"]).arg(repository("ops/helm/conclave"));
        run(helm.args(["--namespace=conclave", "--reuse-values", "--set", values]));
    };
    // The leader is then among the pods that go.
    // A step-down returns 400 until another voter is fit to lead.
    admin.retrying(&[400, 503]).ok("PUT", "sys/step-down", json!({}));

    std::thread::scope(|scope| {
        let ((running, stopped), writer) = (channel::<()>(), &first);
        scope.spawn(move || {
            while stopped.recv_timeout(Duration::from_millis(20)) == Err(RecvTimeoutError::Timeout)
            {
                writer.post("secret/data/scaling", json!({"data": {"k": "v"}}));
            }
        });
        upgrade("voters=1,readReplicas=0");
        processes[1..4].iter().for_each(|process| process.signal("TERM"));
        wait_for_members(&first, 1, 0);
        drop(running);
    });
    assert_eq!(template(), before, "the remaining pod is not restarted");

    let data = pods[1].root.join("vault/data/raft");
    wait_until("the data to be set aside", || data.join("set-aside-1/node").exists());
    upgrade("voters=3");
    drop(processes.remove(1));
    processes.insert(1, pods[1].start());
    wait_for_members(&first, 2, 0);
}
