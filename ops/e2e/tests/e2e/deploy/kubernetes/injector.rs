//! The webhook behind the API server, and the agent that it injects.

use conclave_e2e::{Api, run};
use conclave_testkit::{Service, wait_for};
use serde_json::{Value, json};

use super::kubelet::named;
use super::{ApiServer, Release};
use crate::deploy::{items, manual, reserved_port, text, yaml};

const PODS: &str = "/api/v1/namespaces/shop/pods";

pub(super) fn the_init_container_writes_secrets(release: &Release) {
    let Release { admin, kube, kubelet, .. } = release;
    route_to_webhook(kube, kubelet.ports["conclave-injector-0:8080"]);
    wait_for("the webhook to reject a pod without a role", || {
        let (_, reply) = kube.api(ApiServer::ADMIN).request("POST", PODS, example(&[("role", "")]));
        text(&reply["message"]).contains("vault.hashicorp.com/role is required").then_some(())
    });
    let manifest = example(&[
        ("agent-inject-secret-plain", "secret/data/shop/database"),
        ("agent-inject-token", "true"),
        ("agent-inject-secret-unset", ""),
        ("agent-inject-template-pod", r#"{{ env "NAMESPACE" }} {{ env "POD_IP" }}"#),
        ("agent-inject-command-pod", "kill -HUP $(pidof absent)"),
    ]);
    let pod = kubelet.pod(kube, kube.create(PODS, manifest));
    let spec = &pod.object["spec"];
    assert_eq!(named(&spec["volumes"], "vault-secrets")["emptyDir"]["medium"], "Memory");
    let mount = named(&spec["containers"][0]["volumeMounts"], "vault-secrets");
    let secrets = pod.root.join(&text(&mount["mountPath"])[1..]);
    let read = |name| std::fs::read_to_string(secrets.join(name)).unwrap();

    run(&mut pod.command(named(&spec["initContainers"], "vault-agent-init")));
    assert_eq!(read("database"), "PASSWORD=correct-horse\n");
    assert!(read("plain").starts_with("data: map[password:correct-horse]\nmetadata: "));
    assert_eq!(read("pod"), "shop 127.0.0.1");
    admin.with_token(&read("token")).get("secret/data/shop/database");
}

pub(super) fn a_config_map_needs_no_address(release: &Release) {
    let Release { kube, kubelet, .. } = release;
    let config = r#"
        exit_after_auth = true
        auto_auth {
          method "kubernetes" {
            config = { role = "apps", token_path = "/var/run/secrets/vault.hashicorp.com/serviceaccount/token" }
          }
        }
        template {
          destination = "/vault/secrets/own"
          contents    = "{{ (secret `secret/shop/database`).Data.data.password }}"
        }"#;
    let map = json!({"metadata": {"name": "agent"}, "data": {"config-init.hcl": config}});
    kube.create("/api/v1/namespaces/shop/configmaps", map);
    let mut manifest = example(&[("agent-configmap", "agent"), ("agent-image", "mirror/agent")]);
    manifest["metadata"]["name"] = "configured".into();
    let pod = kubelet.pod(kube, kube.create(PODS, manifest));
    run(&mut pod.command(named(&pod.object["spec"]["initContainers"], "vault-agent-init")));
    assert_eq!(
        std::fs::read_to_string(pod.root.join("vault/secrets/own")).unwrap(),
        "correct-horse"
    );
}

pub(super) fn a_caching_sidecar_starts_first_and_updates_secrets(release: &Release) {
    let Release { admin, kube, kubelet, .. } = release;
    let port = reserved_port();
    let mut manifest = example(&[
        ("agent-inject-token", "true"),
        ("agent-cache-enable", "true"),
        ("agent-cache-listener-port", &port.to_string()),
        ("agent-revoke-on-shutdown", "true"),
        ("agent-revoke-grace", "0"),
        ("template-static-secret-render-interval", "1s"),
    ]);
    manifest["metadata"]["name"] = "cached".into();
    let pod = kubelet.pod(kube, kube.create(PODS, manifest));
    let read = |name| std::fs::read_to_string(pod.root.join("vault/secrets").join(name)).unwrap();
    run(&mut pod.command(named(&pod.object["spec"]["initContainers"], "vault-agent-init")));
    let token = read("token");
    let sidecar = named(&pod.object["spec"]["initContainers"], "vault-agent");
    assert_eq!(sidecar["restartPolicy"], "Always");
    let mut agent = pod.command(sidecar);
    let mut probe = pod.exec(sidecar, items(&sidecar["startupProbe"]["exec"]["command"]));
    let mut has_started = || probe.output().unwrap().status.success();
    assert!(!has_started());

    let _sidecar = Service::start(&mut agent, port, &pod.root.join("log"));
    wait_for("the startup probe", || has_started().then_some(()));
    assert_eq!(read("database"), "PASSWORD=correct-horse\n");
    let proxy = Api::new(&format!("http://127.0.0.1:{port}"), "", None);
    proxy.retrying(&[503]).wait_for_status("secret/data/shop/database", 200);
    admin.post("secret/data/shop/database", json!({"data": {"password": "rotated"}}));
    wait_for("the new password", || (read("database") == "PASSWORD=rotated\n").then_some(()));
    assert_eq!(read("token"), token, "the sidecar continues with the init container's token");

    run(&mut pod.exec(sidecar, items(&sidecar["lifecycle"]["preStop"]["exec"]["command"])));
    let lookup = admin.with_token(&token).request("GET", "auth/token/lookup-self", Value::Null);
    assert_eq!(lookup.0, 403, "{lookup:?}");
}

/// The manual's pod with more annotations.
fn example(annotations: &[(&str, &str)]) -> Value {
    let mut pod = yaml(&manual::blocks("use/orchestrators#Agent injector", "yaml")[0]);
    for (name, value) in annotations {
        pod["metadata"]["annotations"][format!("vault.hashicorp.com/{name}")] = json!(value);
    }
    pod
}

/// Points the Service at loopback. The API server still verifies the Service's name and the CA.
fn route_to_webhook(kube: &ApiServer, port: u16) {
    let path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/\
        conclave-injector.conclave.svc";
    let mut configuration = kube.get(path);
    configuration["webhooks"][0]["clientConfig"]["service"]["port"] = port.into();
    kube.ok("PUT", path, configuration);
    let path = "/api/v1/namespaces/conclave/services/conclave-injector";
    let mut service = kube.get(path);
    service["spec"] = json!({"type": "ExternalName", "externalName": "127.0.0.1"});
    kube.ok("PUT", path, service);
}
