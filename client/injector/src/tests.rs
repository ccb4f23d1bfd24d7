//! Annotations and their patches. `ops/e2e/tests/e2e/deploy` runs the webhook behind an API server.

mod compatibility;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::annotations::PREFIX;
use crate::{AgentDefaults, Setting, review};

fn pod(annotations: &[(&str, &str)]) -> Value {
    let all = [("agent-inject", "true"), ("role", "web")].iter().chain(annotations);
    let all = Value::from_iter(all.map(|(name, value)| (format!("{PREFIX}{name}"), *value)));
    let token =
        json!({"name": "api", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"});
    json!({
        "metadata": {"annotations": all},
        "spec": {
            "initContainers": [{"name": "migrate"}],
            "containers": [{"name": "app", "volumeMounts": [token]}, {"name": "logs"}],
            "volumes": [
                {"name": "api"},
                {"name": "own", "projected": {"sources": [{"serviceAccountToken": {"path": "jwt"}}]}},
            ],
        },
    })
}

fn defaults() -> AgentDefaults {
    AgentDefaults::new("conclave".into(), "https://conclave.system.svc:8200".into())
}

fn respond(pod: &Value) -> Value {
    respond_with(pod, &AgentDefaults { ca_pem: Some("CA".into()), ..defaults() })
}

fn respond_with(pod: &Value, defaults: &AgentDefaults) -> Value {
    let review = json!({"request": {"uid": "1", "object": pod}});
    review::respond(&review, defaults).unwrap()["response"].take()
}

fn mutated(annotations: &[(&str, &str)]) -> Value {
    without_warnings(pod(annotations))
}

fn without_warnings(pod: Value) -> Value {
    let response = respond(&pod);
    assert_eq!(response["warnings"], json!([]), "{response}");
    patched(pod, &response)
}

fn patched(mut pod: Value, response: &Value) -> Value {
    let patch = BASE64_STANDARD.decode(response["patch"].as_str().unwrap()).unwrap();
    for step in serde_json::from_slice::<Vec<Value>>(&patch).unwrap() {
        let keys = step["path"].as_str().unwrap().split('/').skip(1);
        *keys.fold(&mut pod, |value, key| &mut value[key]) = step["value"].clone();
    }
    pod
}

fn config(pod: &Value) -> Value {
    pod["metadata"]["annotations"]["conclave-agent/config.json"].as_str().unwrap().parse().unwrap()
}

fn names(list: &Value) -> Vec<&str> {
    list.as_array().unwrap().iter().map(|item| item["name"].as_str().unwrap()).collect()
}

#[test]
fn other_pods_and_injected_pods_are_not_changed() {
    for pod in [json!({}), Value::Null, pod(&[("agent-inject", "False")]), mutated(&[])] {
        assert_eq!(respond(&pod), json!({"uid": "1", "allowed": true}));
    }
}

#[test]
fn annotations_choose_the_containers_and_their_order() {
    let spec = &mutated(&[("agent-inject-containers", "logs")])["spec"];
    assert_eq!(names(&spec["initContainers"]), ["migrate", "vault-agent-init"]);
    assert_eq!(names(&spec["containers"]), ["app", "logs", "vault-agent"]);
    assert_eq!(names(&spec["containers"][0]["volumeMounts"]), ["api"]);
    assert_eq!(names(&spec["containers"][1]["volumeMounts"]), ["vault-secrets"]);

    let spec = &mutated(&[("agent-init-first", "true"), ("agent-pre-populate-only", "1")])["spec"];
    assert_eq!(names(&spec["initContainers"]), ["vault-agent-init", "migrate"]);
    assert_eq!(names(&spec["containers"]), ["app", "logs"]);
}

#[test]
fn each_secret_has_its_own_file_and_options() {
    let pod = mutated(&[
        ("agent-inject-secret-DB", "secret/a"),
        ("agent-inject-default-template", "json"),
        ("agent-inject-template-file-tls", "/templates/tls"),
        ("agent-inject-file-tls", "Key.pem"),
        ("agent-inject-perms-tls", "0400"),
        ("secret-volume-path-tls", "/etc/tls/"),
    ]);
    let contents = "{{ with secret \"secret/a\" }}{{ .Data | toJSON }}\n{{ end }}";
    let expected = json!([
        {"destination": "/vault/secrets/db", "perms": "0644", "contents": contents},
        {"destination": "/etc/tls/Key.pem", "perms": "0400", "source": "/templates/tls"},
    ]);
    assert_eq!(config(&pod)["template"], expected);
    let mounts = json!([
        {"name": "vault-secrets", "mountPath": "/vault/secrets"},
        {"name": "vault-secrets-custom-0", "mountPath": "/etc/tls"},
    ]);
    assert_eq!(pod["spec"]["containers"][1]["volumeMounts"], mounts);
}

#[test]
fn with_a_cache_the_sidecar_takes_over_the_leases_at_once() {
    let cache = ("agent-cache-enable", "true");
    let pod = mutated(&[cache, ("agent-cache-exit-on-err", "true"), ("agent-init-first", "true")]);
    let spec = &pod["spec"];
    assert_eq!(names(&spec["initContainers"]), ["vault-agent-init", "vault-agent", "migrate"]);
    assert_eq!(names(&spec["containers"]), ["app", "logs"]);
    assert_eq!(spec["initContainers"][1]["restartPolicy"], "Always");
    assert_eq!(config(&pod)["cache"]["persist"]["exit_on_err"], true);

    let spec = &mutated(&[cache, ("agent-configmap", "own"), ("role", "")])["spec"];
    for container in [&spec["initContainers"][1], &spec["containers"][2]] {
        assert!(names(&container["volumeMounts"]).contains(&"vault-agent-cache"));
    }

    let spec = &mutated(&[cache, ("agent-pre-populate", "false")])["spec"];
    assert_eq!(names(&spec["containers"]), ["app", "logs", "vault-agent"]);
}

#[test]
fn a_projected_token_replaces_the_default_one() {
    let pod = mutated(&[("agent-service-account-token-volume-name", "own")]);
    let path = "/var/run/secrets/vault.hashicorp.com/serviceaccount/jwt";
    assert_eq!(config(&pod)["auto_auth"]["method"]["config"]["token_path"], path);
    assert!(names(&pod["spec"]["containers"][2]["volumeMounts"]).contains(&"own"));
}

#[test]
fn an_empty_limit_removes_the_default() {
    let pod = mutated(&[("agent-limits-cpu", ""), ("agent-limits-mem", "1Gi")]);
    assert_eq!(pod["spec"]["containers"][2]["resources"]["limits"], json!({"memory": "1Gi"}));
}

#[test]
fn mistakes_name_their_annotation() {
    for (name, value) in [
        ("agent-inject", "yes"),
        ("role", ""),
        ("agent-run-as-user", "-1"),
        ("agent-run-as-same-user", "true"),
        ("agent-service-account-token-volume-name", "typo"),
        ("agent-json-patch", "{"),
        ("template-lease-renewal-threshold", "most"),
    ] {
        let response = respond(&pod(&[(name, value)]));
        assert_eq!(response["allowed"], false, "{name}");
        assert!(response["status"]["message"].as_str().unwrap().contains(name), "{response}");
    }
    let warning = "the annotation vault.hashicorp.com/agent-typo has no effect";
    assert_eq!(respond(&pod(&[("agent-typo", "x")]))["warnings"], json!([warning]));
}

#[test]
fn a_pod_whose_patch_would_be_huge_is_refused() {
    let with = |secrets: usize, containers: usize, directory: &str| {
        let mut pod = pod(&[("secret-volume-path", directory)]);
        for number in 0..secrets {
            let annotations = &mut pod["metadata"]["annotations"];
            annotations[format!("{PREFIX}agent-inject-secret-{number}")] = "kv/a".into();
            annotations[format!("{PREFIX}secret-volume-path-{number}")] =
                json!(format!("/{number}"));
        }
        let more = (0..containers).map(|number| json!({"name": format!("c{number}")}));
        pod["spec"]["containers"].as_array_mut().unwrap().extend(more);
        respond(&pod)
    };
    assert_eq!(with(100, 30, "/a")["allowed"], true);
    for (response, cause) in [
        (with(600, 600, "/a"), "4096 volume mounts"),
        (with(1001, 0, "/a"), "1000 injected secrets"),
        (with(5000, 0, "/a"), "262144 bytes"),
        (with(1, 0, &"/a".repeat(600)), "1024 bytes"),
    ] {
        assert!(response["status"]["message"].as_str().unwrap().contains(cause), "{response}");
    }
}

#[test]
fn a_review_with_too_many_values_is_not_parsed() {
    let many = json!(vec![json!({"a": "\""}); 30_000]);
    assert_eq!(review::parse(many.to_string().as_bytes()), None);
    let quoted = json!({"annotation": many.to_string()});
    assert_eq!(review::parse(quoted.to_string().as_bytes()), Some(quoted));
}
