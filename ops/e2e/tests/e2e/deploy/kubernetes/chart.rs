//! Installs the chart and starts its pods.

use std::collections::BTreeMap;
use std::process::Command;

use conclave_e2e::{Api, built, repository, run};
use conclave_testkit::Service;
use serde_json::{Value, json};

use super::ApiServer;
use super::kubelet::{Kubelet, Pod};
use crate::deploy::{items, manual, openssl, reserved_port, text, wait_for_members};

/// Three voters, a read replica and the injector.
pub(super) struct Release {
    /// An administrator's client of the replica, so that every write is forwarded.
    pub(super) admin: Api,
    admin_token: String,
    /// The objects and processes of [`NODES`], and then the injector's.
    pub(super) pods: Vec<Value>,
    pub(super) processes: Vec<Service>,
    pub(super) kubelet: Kubelet,
    pub(super) kube: ApiServer,
}

const NODES: [&str; 4] = ["conclave-0", "conclave-1", "conclave-2", "conclave-replica-0"];

impl Release {
    pub(super) fn install(kube: ApiServer, more_values: &[&str]) -> Self {
        install_and_upgrade(&kube, more_values);
        let objects = ["statefulsets", "deployments"].map(|kind| create_pods(&kube, kind)).concat();
        let kubelet = Kubelet::new(ports(&kube));
        let pods = Vec::from_iter(objects.iter().map(|pod| kubelet.pod(&kube, pod.clone())));
        let processes = pods.iter().map(Pod::start).collect();
        pods.iter().for_each(Pod::wait_for_probes);
        let replica = &pods[3];
        check_certificate(replica);
        check_service_monitor(&kube, replica);

        std::fs::copy(replica.root.join("vault/tls/ca.crt"), kube.file("conclave.crt")).unwrap();
        let address = format!("https://127.0.0.1:{}", replica.port("https"));
        let api = Api::new(&address, "", Some(&kube.file("conclave.crt")));
        let jwt = kube.token("conclave", "conclave-admin", Some("conclave"));
        let login = api.post("auth/kubernetes/login", json!({"role": "admin", "jwt": jwt}));
        let admin_token = text(&login["auth"]["client_token"]).to_owned();
        let admin = api.with_token(&admin_token);
        wait_for_members(&admin, 3, 1);
        admin.retrying(&[503]).wait_for("sys/storage/raft/autopilot/state", |state| {
            let region = |name| &state["data"]["servers"][name]["region"];
            NODES.map(region) == ["east", "east", "east", "west"]
        });
        let tokens = admin.ok("LIST", "auth/token/accessors", Value::Null);
        assert_eq!(tokens["data"]["keys"], json!([login["auth"]["accessor"]]), "no root token");
        Self { admin, admin_token, pods: objects, processes, kubelet, kube }
    }

    /// Runs a page's examples as an administrator.
    #[track_caller]
    pub(super) fn follow(&self, page: &str) {
        manual::run(page, self.shell());
    }

    /// A shell in which the CLI is logged in as an administrator.
    pub(super) fn shell(&self) -> Command {
        let mut shell = Command::new("/bin/sh");
        shell.env_clear().env("PATH", built("")).env("CONCLAVE_TOKEN", &self.admin_token);
        shell.env("CONCLAVE_ADDR", &self.admin.address);
        shell.env("CONCLAVE_CACERT", self.kube.file("conclave.crt"));
        shell
    }

    /// A client with the token of a login.
    #[track_caller]
    pub(super) fn login(&self, role: &str, jwt: &str) -> Api {
        let body = json!({"role": role, "jwt": jwt});
        let login = self.admin.with_token("").ok("PUT", "auth/kubernetes/login", body);
        self.admin.with_token(text(&login["auth"]["client_token"]))
    }
}

fn install_and_upgrade(kube: &ApiServer, more_values: &[&str]) {
    let labels = json!({"pod-security.kubernetes.io/enforce": "restricted"});
    kube.create("/api/v1/namespaces", json!({"metadata": {"name": "conclave", "labels": labels}}));
    kube.create_account("conclave", "default");
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let definition = json!({
        "metadata": {"name": "servicemonitors.monitoring.coreos.com"},
        "spec": {
            "group": "monitoring.coreos.com",
            "scope": "Namespaced",
            "names": {"kind": "ServiceMonitor", "plural": "servicemonitors"},
            "versions": [
                {"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}},
            ],
        },
    });
    kube.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition);
    kube.wait_for_status(ApiServer::ADMIN, MONITORS, &[200]);
    let apply = |verb: &str, values: &[&str]| {
        let mut helm = kube.helm();
        helm.args([verb, "conclave"]).arg(repository("ops/helm/conclave"));
        run(helm.args(["--namespace=conclave", "--set=image.repository=conclave"]).args(values));
        let path = |name| format!("/api/v1/namespaces/conclave/secrets/conclave-{name}");
        ["seal", "tls", "injector"].map(|name| kube.get(&path(name))["data"].take())
    };
    let values = [
        "--set=readReplicas=1,injector.replicas=1,serviceMonitor.enabled=true",
        "--set=topology.region=east,topology.replicaRegion=west,topology.redundancyZones=true",
        "--set=secretsEngine.namespaces={shop}",
        // A loaded test machine must not cause elections.
        "--set-literal=server.extraConfig=raft {
           election_timeout_ms_min = 3000
           election_timeout_ms_max = 4000
         }",
    ];
    let platform = "--set=openshift=true,injector.hostNetwork=true,injector.port=10250";
    let [seal, tls, _] = apply("install", &[platform]);
    check_platform_values(kube);
    run(kube.helm().args(["uninstall", "conclave", "--namespace=conclave"]));
    let reinstalled = apply("install", &[]);
    assert!(reinstalled[..2] == [seal, tls], "a reinstallation keeps the seal key and the CA");
    let values = [&values, more_values].concat();
    assert!(reinstalled == apply("upgrade", &values), "an upgrade keeps all keys");
}

/// The values for OpenShift, and for a control plane that cannot reach the pods.
fn check_platform_values(kube: &ApiServer) {
    let pod = |path| {
        kube.get(&format!("/apis/apps/v1/namespaces/conclave/{path}"))["spec"]["template"]["spec"]
            .take()
    };
    let (injector, server) = (pod("deployments/conclave-injector"), pod("statefulsets/conclave"));
    assert_eq!(injector["hostNetwork"], true);
    assert_eq!(injector["containers"][0]["ports"][0]["containerPort"], 10250);
    for argument in ["-listen=0.0.0.0:10250", "-annotation=agent-run-as-user="] {
        assert!(items(&injector["containers"][0]["args"]).contains(&json!(argument)), "{argument}");
    }
    assert!([injector, server].iter().all(|pod| pod["securityContext"]["runAsUser"].is_null()));
}

/// Creates the pods of every workload of one kind, as its controller would.
fn create_pods(kube: &ApiServer, kind: &str) -> Vec<Value> {
    let mut pods = Vec::new();
    for workload in items(&kube.get(&format!("/apis/apps/v1/{kind}"))["items"]) {
        let mut pod = workload["spec"]["template"].clone();
        for claim in items(&workload["spec"]["volumeClaimTemplates"]) {
            let volume = json!({"name": claim["metadata"]["name"], "emptyDir": {}});
            pod["spec"]["volumes"].as_array_mut().unwrap().push(volume);
        }
        for index in 0..workload["spec"]["replicas"].as_u64().unwrap() {
            pod["metadata"]["name"] =
                format!("{}-{index}", text(&workload["metadata"]["name"])).into();
            pods.push(kube.create("/api/v1/namespaces/conclave/pods", pod.clone()));
        }
    }
    pods
}

fn ports(kube: &ApiServer) -> BTreeMap<String, u16> {
    let listeners = NODES.iter().flat_map(|node| [8200, 8201, 9102].map(|p| format!("{node}:{p}")));
    let listeners = listeners.chain(["conclave-injector-0:8080".into()]);
    let listeners = Vec::from_iter(listeners);
    // As in Kubernetes, the first pod has the address that sorts first, and so initializes.
    let mut free = Vec::from_iter(listeners.iter().map(|_| reserved_port()));
    free.sort_unstable();
    let mut ports = BTreeMap::from_iter(listeners.into_iter().zip(free));
    ports.insert("conclave.conclave.svc:8200".into(), ports["conclave-1:8200"]);
    ports.insert("kubernetes.default.svc".into(), kube.port);
    ports
}

/// The other checks connect to loopback, so they do not cover these names.
fn check_certificate(pod: &Pod) {
    for host in ["conclave.conclave.svc", "conclave-0.conclave-internal.conclave.svc"] {
        let verify = format!("verify -CAfile ca.crt -verify_hostname {host} tls.crt");
        openssl(&pod.root.join("vault/tls"), &verify);
    }
}

fn check_service_monitor(kube: &ApiServer, pod: &Pod) {
    let endpoint = &kube.get(MONITORS)["items"][0]["spec"]["endpoints"][0];
    let api =
        Api::new(&format!("http://127.0.0.1:{}", pod.port(text(&endpoint["port"]))), "", None);
    let path = text(&endpoint["path"]).strip_prefix("/v1/").unwrap();
    let path = format!("{path}?format={}", text(&endpoint["params"]["format"][0]));
    let metrics = api.send_raw("GET", &path, &[], b"").unwrap();
    assert!(metrics.text().contains("\nconclave_raft_leader 0"));
    api.expect(403, "GET", "sys/seal-status", Value::Null);
}

const MONITORS: &str = "/apis/monitoring.coreos.com/v1/servicemonitors";
