//! Alternative forms of keys, values and addresses that Vault and OpenBao accept.

use super::*;

const RAFT: &str = r#"storage "raft" { path = "data" node_id = "n" }"#;

fn with_raft(text: &str) -> NodeConfig {
    parse(&format!("{text}\n{RAFT}")).expect(text)
}

fn listener(keys: &str) -> Listener {
    with_raft(&format!("listener \"tcp\" {{ {keys} }}")).listeners.remove(0)
}

#[test]
fn all_boolean_forms_are_accepted_in_hcl_and_json() {
    let on = ["true", "1", r#""1""#, r#""true""#, r#""True""#, r#""TRUE""#, r#""t""#];
    let off = ["false", "0", r#""0""#, r#""False""#, r#""F""#, r#""""#];
    for (values, expected) in [(&on[..], true), (&off[..], false)] {
        for value in values {
            assert_eq!(listener(&format!("tls_disable = {value}")).plain, expected, "{value}");
            let json =
                MINIMAL.replace(r#""address""#, &format!(r#""tls_disable": {value}, "address""#));
            assert_eq!(parse(&json).expect(value).listeners[0].plain, expected, "{value}");
        }
    }
}

#[test]
fn keys_labels_and_keywords_are_case_insensitive() {
    let config = parse(
        r#"Listener "TCP" { Address = ":8300" TLS_MIN_VERSION = "TLS13" }
           STORAGE "Raft" { path = "d" node_id = 7 }
           API_ADDR = "HTTP://a:1/" MaxLeaseTTL = "1.5h" log_level = "Debug" log_format = "JSON""#,
    )
    .expect("it is valid");
    assert_eq!(config.warnings, [""; 0]);
    assert_eq!(config.listeners[0].address.to_string(), "0.0.0.0:8300");
    assert_eq!(config.listeners[0].tls_version_min, TlsVersion::Tls13);
    assert_eq!(config.storage.node_name.as_str(), "7");
    assert_eq!(config.api_addr.to_string(), "http://a:1");
    assert_eq!(config.cluster_addr.to_string(), "a:8301");
    assert_eq!(config.settings.max_lease_ttl, Duration::from_secs(5400));
    assert_eq!((config.log_level, config.log_format), (LogLevel::Debug, LogFormat::Json));
}

#[test]
fn zero_selects_the_default_and_a_negative_limit_the_highest() {
    let zeros = r#"max_request_size = 0 max_request_duration = "0s" http_idle_timeout = 0"#;
    assert_eq!(listener(zeros), listener(""));
    assert_eq!(listener("max_request_size = -1").request_bytes_max, 1 << 30);
    let config = with_raft(
        r#"default_max_request_duration = "45s"
           listener "tcp" {}
           listener "tcp" { address = "[::1]:1" max_request_duration = 5 }"#,
    );
    let limits = config.listeners.iter().map(|one| one.request_duration_max.as_secs());
    assert_eq!(limits.collect::<Vec<_>>(), [45, 5]);
}

#[test]
fn all_forms_of_cluster_addr_are_accepted() {
    for address in [
        "http://127.0.0.1:8201",
        "https://127.0.0.1",
        "127.0.0.1:8201",
        r#"https://{{ GetAllInterfaces | include \"network\" \"127.0.0.1/32\" | attr \"address\" }}:8201"#,
    ] {
        let config = with_raft(&format!("listener \"tcp\" {{}} cluster_addr = \"{address}\""));
        assert_eq!(config.cluster_addr.to_string(), "127.0.0.1:8201");
    }
    let config = with_raft(
        r#"listener "tcp" { address = "127.0.0.1:8100" tls_disable = 1 }
           listener "tcp" { address = "10.0.0.1:8200" }
           cluster_addr = "https://10.0.0.1:8201""#,
    );
    assert_eq!(config.cluster_address.to_string(), "10.0.0.1:8201");
}

#[test]
fn a_container_configuration_with_wildcards_and_file_storage_is_valid() {
    let config = parse(
        r#"{"listener": [{"tcp": {"address": "[::]:8200", "tls_disable": 1}}],
            "backend": {"file": {"path": "/vault/file"}}, "api_addr": "http://0.0.0.0:8200"}"#,
    )
    .expect("it is valid");
    assert_eq!(config.storage.kind, StorageKind::File);
    assert!(config.api_addr.is_plain() && !config.api_addr.address().is_unspecified());
    assert!(config.cluster_address.is_loopback());
    assert!(config.warnings[0].starts_with("`api_addr` does not name a host"));
}

#[test]
fn variables_override_files() {
    let overrides = Overrides::from_variables(|name| {
        let value = match name {
            "VAULT_API_ADDR" => "https://vault:1",
            "BAO_API_ADDR" => "https://bao:1",
            "VAULT_CLUSTER_ADDR" => "",
            "VAULT_RAFT_NODE_ID" => "pod-0",
            "VAULT_DISABLE_USER_LOCKOUT" => "true",
            "VAULT_SEAL_TYPE" => "awskms",
            _ => return None,
        };
        Some(value.to_owned())
    });
    let read = |overrides| {
        let text = format!(
            r#"listener "tcp" {{}} api_addr = "https://file:1" cluster_addr = "file:2" {RAFT}"#
        );
        let sources = vec![Source::parse("c", &text, Path::new(""))?];
        NodeConfig::read(crate::root_of(sources, "c"), overrides)
    };
    let config = read(&overrides).expect("it is valid");
    assert_eq!(config.api_addr.to_string(), "https://bao:1");
    assert_eq!(config.cluster_addr.to_string(), "file:2");
    assert_eq!(config.storage.node_name.as_str(), "pod-0");
    assert_eq!(config.settings.user_lockout["all"].disabled, Some(true));
    assert_eq!(config.seal.name(), "awskms");
    let mut invalid = overrides.clone();
    invalid.set("log_level", Some("loud".into()), "--log-level");
    let error = read(&invalid).expect_err("no such level").to_string();
    assert!(error.starts_with("--log-level: `log_level` is invalid"), "{error}");
}

#[test]
fn an_unknown_key_that_resembles_no_other_is_a_warning() {
    let config = with_raft(r#"listener "tcp" { tls_skip_verify = true }"#);
    assert_eq!(config.warnings, ["unknown key `listener.tcp.tls_skip_verify` is ignored"]);
}

#[test]
fn restrictions_of_a_listener_are_read() {
    let keys = "redact_addresses = 1 redact_cluster_name = 1 redact_version = 1 \
                require_request_header = 1 disable_replication_status_endpoints = 1 \
                telemetry { disallow_metrics = 1 }";
    let all = conclave_gateway::Restrictions {
        redact_addresses: true,
        redact_cluster_name: true,
        redact_version: true,
        require_request_header: true,
        disallow_metrics: true,
        disable_replication_status: true,
    };
    assert_eq!(listener(keys).restrictions, all);
    assert_eq!(listener("").restrictions, conclave_gateway::Restrictions::default());
}
