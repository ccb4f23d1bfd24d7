//! Pods that were written for vault-k8s.

use super::*;

fn sidecar(pod: &Value) -> &Value {
    &pod["spec"]["containers"][2]
}

/// Null if it is not set.
fn variable<'a>(pod: &'a Value, name: &str) -> &'a Value {
    let found = sidecar(pod)["env"].as_array().unwrap().iter().find(|it| it["name"] == name);
    found.map_or(&Value::Null, |found| found.get("value").unwrap_or(&found["valueFrom"]))
}

fn mount_path<'a>(pod: &'a Value, volume: &str) -> &'a Value {
    let mut mounts = sidecar(pod)["volumeMounts"].as_array().unwrap().iter();
    &mounts.find(|mount| mount["name"] == volume).expect(volume)["mountPath"]
}

#[test]
fn every_annotation_changes_the_pod() {
    let base = [
        ("agent-inject-secret-DB", "secret/db"),
        ("agent-inject-template-own", "text"),
        ("agent-cache-enable", "true"),
        ("agent-revoke-on-shutdown", "true"),
    ];
    let effect = |mut pod: Value| {
        pod["spec"]["securityContext"]["runAsUser"] = 7.into();
        let pod = patched(pod.clone(), &respond(&pod));
        (config_text(&pod), pod["spec"].clone())
    };
    let unchanged = effect(pod(&base));
    for (names, value) in ANNOTATIONS {
        for name in names.split_whitespace() {
            let pod = pod(&[&base[..], &[(name, value)]].concat());
            let own = format!("{PREFIX}{name} has no effect");
            assert!(!respond(&pod)["warnings"].to_string().contains(&own), "{name}");
            assert!(effect(pod) != unchanged, "{name}");
        }
    }
}

fn config_text(pod: &Value) -> Value {
    pod["metadata"]["annotations"]["conclave-agent/config.json"].clone()
}

#[test]
fn the_token_volume_is_mounted_where_the_application_has_it() {
    let mut pod = pod(&[("agent-service-account-token-volume-name", "own")]);
    pod["spec"]["containers"][1]["volumeMounts"] =
        json!([{"name": "own", "mountPath": "/run/login"}]);
    let pod = without_warnings(pod);
    assert_eq!(mount_path(&pod, "own"), "/run/login");
    assert_eq!(config(&pod)["auto_auth"]["method"]["config"]["token_path"], "/run/login/jwt");
}

#[test]
fn a_config_map_gets_the_address_and_the_ca() {
    let with = |service: &[(&str, &str)]| {
        let pod = mutated(&[&[("agent-configmap", "own"), ("role", "")][..], service].concat());
        assert_eq!(mount_path(&pod, "vault-config"), "/vault/configs");
        json!([variable(&pod, "VAULT_ADDR"), variable(&pod, "VAULT_CACERT")])
    };
    let (ca, long) = ("/vault/injected/ca.crt", "https://conclave.system.svc.cluster.local:8200/");
    assert_eq!(with(&[]), json!([defaults().address, ca]));
    assert_eq!(with(&[("service", long)]), json!([long, ca]));
    assert_eq!(with(&[("service", "https://other")]), json!(["https://other", null]));
    assert_eq!(with(&[("service", "")]), json!([null, null]));
}

#[test]
fn templates_see_the_namespace_and_the_addresses_of_the_pod() {
    let pod = mutated(&[]);
    let fields =
        ["NAMESPACE", "POD_IP", "HOST_IP"].map(|it| &variable(&pod, it)["fieldRef"]["fieldPath"]);
    assert_eq!(fields, ["metadata.namespace", "status.podIP", "status.hostIP"]);
}

#[test]
fn a_negative_number_of_retries_means_none() {
    assert_eq!(variable(&mutated(&[("client-max-retries", "-1")]), "VAULT_MAX_RETRIES"), "0");
}

#[test]
fn the_name_of_a_secret_may_start_with_file() {
    let own =
        [("agent-inject-secret-file-db", "secret/db"), ("agent-inject-template-file-db", "text")];
    let template =
        json!({"destination": "/vault/secrets/file-db", "perms": "0644", "contents": "text"});
    assert_eq!(config(&mutated(&own))["template"], json!([template]));
}

#[test]
fn a_job_can_tell_the_sidecar_to_quit() {
    let config = config(&mutated(&[("agent-enable-quit", "true")]));
    assert_eq!(config["listener"][0]["address"], "127.0.0.1:8200");
    assert_eq!(config["listener"][0]["agent_api"]["enable_quit"], true);
}

#[test]
fn json_patches_change_their_container() {
    let patch = json!([
        {"op": "replace", "path": "/securityContext/procMount", "value": "Default"},
        {"op": "add", "path": "/lifecycle/preStop", "value": {"sleep": {"seconds": 9}}},
        {"op": "add", "path": "/ports/-", "value": {"containerPort": 1}},
        {"op": "add", "path": "/env/0", "value": {"name": "A", "value": "b"}},
        {"op": "test", "path": "/name", "value": "vault-agent"},
        {"op": "move", "from": "/resources/requests", "path": "/resources/limits"},
        {"op": "copy", "from": "/name", "path": "/workingDir"},
        {"op": "remove", "path": "/securityContext/runAsUser"},
    ]);
    let init =
        r#"[{"op": "replace", "path": "/args/0", "value": "echo $VAULT_CONFIG | base64 -d"}]"#;
    let pod = mutated(&[("agent-json-patch", &patch.to_string()), ("agent-init-json-patch", init)]);
    for (path, expected) in [
        ("/securityContext/procMount", json!("Default")),
        ("/lifecycle/preStop/sleep/seconds", json!(9)),
        ("/ports", json!([{"containerPort": 1}])),
        ("/env/1/name", json!("NAMESPACE")),
        ("/resources", json!({"limits": {"cpu": "10m", "memory": "16Mi"}})),
        ("/workingDir", json!("vault-agent")),
        ("/securityContext/runAsUser", Value::Null),
    ] {
        assert_eq!(sidecar(&pod).pointer(path).unwrap_or(&Value::Null), &expected, "{path}");
    }
    let init = &pod["spec"]["initContainers"][1];
    assert_eq!(init["command"], json!(["/bin/sh", "-ec"]));
    assert_eq!(init["args"], json!(["echo $VAULT_CONFIG | base64 -d"]));
    assert_eq!(names(&init["env"]).last(), Some(&"VAULT_CONFIG"));
}

#[test]
fn a_json_patch_cannot_grow_without_bounds() {
    let wide = (0..200).map(|it| json!({"op": "copy", "from": "", "path": format!("/{it}")}));
    let deep = (0..200).map(|_| json!({"op": "copy", "from": "", "path": "/a"}));
    for patch in [Value::from_iter(wide), Value::from_iter(deep)] {
        assert_eq!(respond(&pod(&[("agent-json-patch", &patch.to_string())]))["allowed"], false);
    }
}

#[test]
fn another_image_runs_the_agent_that_it_has() {
    let foreign = mutated(&[("agent-image", "hashicorp/vault:1.21")]);
    assert!(sidecar(&foreign)["args"][0].as_str().unwrap().contains("; exec vault agent -config="));
    let own = mutated(&[("agent-image", "mirror/conclave:1")]);
    assert_eq!(sidecar(&own)["command"], json!(["conclave", "agent"]));
}

#[test]
fn what_vault_k8s_admits_is_admitted() {
    for (name, value, warns) in [
        ("agent-inject-secret-db", "", false),
        ("agent-inject-template-db", " \n", false),
        ("agent-inject-default-template", "JSON", false),
        ("agent-inject-containers", "", false),
        ("agent-inject-token", "", false),
        ("agent-json-patch", "", false),
        ("agent-copy-volume-mounts", "migrate", false),
        ("agent-request-namespace", "shop", false),
        ("secret-volume-path", "secrets", false),
        ("secret-volume-path", "/vault/configs", false),
        ("agent-inject-containers", "app,typo", true),
        ("agent-copy-volume-mounts", "typo", true),
        ("agent-cache-listener-port", "http", true),
        ("preserve-secret-case", "yes", true),
        ("agent-json-patch", r#"[{"op": "remove", "path": "/env/40"}]"#, true),
    ] {
        let response = respond(&pod(&[(name, value)]));
        assert_eq!(response["allowed"], true, "{response}");
        assert_eq!(response["warnings"].to_string().contains(name), warns, "{response}");
    }
    assert_eq!(config(&mutated(&[("agent-inject-secret-db", "")]))["template"], Value::Null);
}

#[test]
fn the_volumes_of_the_pod_keep_their_names_and_paths() {
    let mut pod = pod(&[("agent-copy-volume-mounts", "logs")]);
    pod["spec"]["volumes"][1] = json!({"name": "vault-agent-config"});
    let mount = json!({"name": "vault-agent-config", "mountPath": "/vault/configs"});
    pod["spec"]["containers"][1]["volumeMounts"] = json!([mount]);
    let pod = without_warnings(pod);
    assert_eq!(mount_path(&pod, "vault-agent-config"), "/vault/configs");
    assert_eq!(mount_path(&pod, "vault-agent-config-2"), "/vault/injected");
}

#[test]
fn the_agent_gets_the_aws_identity_of_the_application() {
    let directory = "/var/run/secrets/eks.amazonaws.com/serviceaccount";
    let with = |kind| {
        let mut pod = pod(&[("auth-type", kind), ("auth-config-region", "eu-west-1")]);
        pod["spec"]["containers"][1]["volumeMounts"] =
            json!([{"name": "aws", "mountPath": directory}]);
        pod["spec"]["containers"][1]["env"] = json!([
            {"name": "AWS_ROLE_ARN", "value": "arn"},
            {"name": "AWS_WEB_IDENTITY_TOKEN_FILE", "value": format!("{directory}/token")},
            {"name": "AWS_REGION", "value": "us-east-1"},
            {"name": "PASSWORD", "value": "private"},
        ]);
        without_warnings(pod)
    };
    let pod = with("aws");
    let values = ["AWS_ROLE_ARN", "AWS_REGION", "PASSWORD"].map(|name| variable(&pod, name));
    assert_eq!(json!(values), json!(["arn", "eu-west-1", null]));
    assert_eq!(mount_path(&pod, "aws"), directory);
    assert!(variable(&with("kubernetes"), "AWS_ROLE_ARN").is_null());
}

#[test]
fn the_settings_of_the_injector_are_defaults_of_annotations() {
    let with = |variable: &str, value: &str, own: &[(&str, &str)]| {
        let mut options = defaults();
        assert!(options.set(Setting::all().find(|it| it.variable == variable).unwrap(), value));
        assert_eq!(review::check(&options), Ok(vec![]));
        let pod = patched(pod(own), &respond_with(&pod(own), &options));
        sidecar(&pod)["securityContext"].clone()
    };
    let own = [("agent-run-as-user", "7")];
    assert_eq!(with("RUN_AS_USER", "5", &[])["runAsUser"], 5);
    assert_eq!(with("RUN_AS_USER", "5", &own)["runAsUser"], 7);
    assert_eq!(with("SET_SECURITY_CONTEXT", "false", &[]), Value::Null);
    assert_eq!(with("SET_SECURITY_CONTEXT", "false", &own)["runAsUser"], 7);
    let assigned = with("RUN_AS_USER", "", &[]);
    assert!(assigned["runAsUser"].is_null() && assigned["runAsNonRoot"] == true);

    let annotations = [("agent-run-as-user".into(), "nobody".into())].into();
    assert!(review::check(&AgentDefaults { annotations, ..defaults() }).is_err());
}

/// Annotations, by a value that differs from the default.
const ANNOTATIONS: [(&str, &str); 7] = [
    (
        "agent-auto-auth-exit-on-err agent-cache-exit-on-err agent-enable-quit agent-init-first
         agent-inject-token agent-pre-populate-only agent-run-as-same-user
         agent-share-process-namespace error-on-missing-key-DB preserve-secret-case
         preserve-secret-case-DB tls-skip-verify",
        "true",
    ),
    (
        "agent-cache-enable agent-cache-use-auto-auth-token agent-pre-populate
         agent-revoke-on-shutdown agent-set-security-context template-config-exit-on-retry-failure",
        "false",
    ),
    (
        "agent-cache-listener-port agent-inject-perms-DB agent-limits-cpu agent-limits-ephemeral
         agent-limits-mem agent-requests-cpu agent-requests-ephemeral agent-requests-mem
         agent-revoke-grace agent-run-as-group agent-run-as-user auth-max-backoff auth-min-backoff
         client-max-retries client-timeout go-max-procs template-lease-renewal-threshold
         template-max-connections-per-host template-static-secret-render-interval",
        "1",
    ),
    (
        "agent-configmap agent-disable-idle-connections agent-disable-keep-alives agent-extra-secret
         agent-image agent-inject-command-DB agent-inject-file-DB agent-inject-secret-new
         agent-inject-template-DB agent-inject-template-file-DB
         agent-service-account-token-volume-name agent-telemetry-metrics_prefix
         agent-template-left-delim-own agent-template-right-delim-own auth-config-key auth-path
         auth-type ca-cert ca-key client-cert client-key log-format log-level namespace
         proxy-address role secret-volume-path secret-volume-path-DB service tls-secret
         tls-server-name",
        "own",
    ),
    ("agent-inject-containers", "app"),
    ("agent-inject-default-template", "json"),
    ("agent-json-patch agent-init-json-patch", r#"[{"op": "remove", "path": "/resources"}]"#),
];
