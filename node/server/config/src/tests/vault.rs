//! Typical Vault configurations.

use conclave_audit::sinks::Target;
use conclave_gateway::JsonLimits;

use super::*;

/// The common settings of a Vault server with Raft storage, in one file.
const FULL: &str = r#"
# The cluster of the example.
ui                = true
disable_mlock     = true
cluster_name      = "prod-eu"
api_addr          = "https://vault-2.example.com:8200"
cluster_addr      = "https://vault-2.internal:8201"
log_level         = "warn"
log_format        = "json"
pid_file          = "/run/vault/vault.pid"
default_lease_ttl = "768h"
max_lease_ttl     = 2764800
plugin_directory  = ""

listener "tcp" {
  address            = "0.0.0.0:8200"
  cluster_address    = "0.0.0.0:8201"
  tls_cert_file      = "tls/vault.crt"
  tls_key_file       = "/etc/keys/vault.key"
  tls_min_version    = "tls13"
  tls_disable        = "false"
  max_request_size   = 33554432
  max_request_duration = "1m30s"
  max_json_depth                = 32
  max_json_string_value_length  = "65536"
  max_json_object_entry_count   = 500
  max_json_array_element_count  = 0
  max_request_json_strings      = 1000
  telemetry {
    unauthenticated_metrics_access = true
  }
}

// The agent on this machine.
listener "tcp" {
  address     = "127.0.0.1:8300"
  tls_disable = true
}

storage "raft" {
  path                   = "/opt/vault/data"
  node_id                = "vault-2"
  performance_multiplier = "5"
  snapshot_threshold     = 8192
  trailing_logs          = 0x2710
  autopilot_reconcile_interval = "10s"

  retry_join {
    leader_api_addr         = "https://vault-1.example.com:8200"
    leader_tls_servername   = "vault-1.example.com"
    leader_ca_cert_file     = "tls/ca.crt"
    leader_client_cert_file = "tls/client.crt"
    leader_client_key_file  = "tls/client.key"
  }
  retry_join {
    leader_api_addr = "https://vault-3.example.com:9300"
  }
}

seal "static" {
  key_file = "seal.key"
}

audit "file" {
  options {
    file_path = "/var/log/vault/audit.log"
    mode      = 0640
  }
}

audit "file" "second" {
  description = "with paths hashed"
  options = {
    file_path  = "second.log"
    hash_paths = "true"
  }
}

telemetry {
  prometheus_retention_time = "30s"
  disable_hostname          = true
  statsd_address            = "127.0.0.1:8125"
}
"#;

#[test]
fn every_key_of_a_full_vault_configuration_is_parsed() {
    let config = parse(FULL).expect("it is valid");
    assert_eq!(
        config.warnings,
        [
            "`disable_mlock` has no effect: keys are locked in memory whenever the system permits it",
            "`storage.raft.autopilot_reconcile_interval` has no effect: autopilot runs every second, without upgrade migration",
            "`telemetry.statsd_address` has no effect: metrics are not pushed; scrape sys/metrics",
        ]
    );
    assert_eq!(config.cluster_name, "prod-eu");
    assert_eq!(config.api_addr.to_string(), "https://vault-2.example.com:8200");
    assert_eq!(config.cluster_addr.to_string(), "vault-2.internal:8201");
    assert_eq!(config.cluster_address.to_string(), "0.0.0.0:8201");
    assert_eq!(config.log_level, LogLevel::Warn);
    assert_eq!(config.log_format, LogFormat::Json);
    assert_eq!(config.pid_file.as_deref(), Some(Path::new("/run/vault/vault.pid")));
    assert_eq!(config.seal, Seal::StaticFile("/etc/conclave/seal.key".into()));
    assert_eq!(config.raft.heartbeat, Duration::from_millis(500));

    let [public, local] = config.listeners.as_slice() else { panic!("two listeners") };
    let files = public.tls_files.as_ref().expect("they are named");
    assert_eq!(files.certificate, Path::new("/etc/conclave/tls/vault.crt"));
    assert_eq!(files.key, Path::new("/etc/keys/vault.key"));
    assert_eq!(public.tls_version_min, TlsVersion::Tls13);
    assert_eq!(public.request_bytes_max, 32 << 20);
    assert_eq!(public.request_duration_max, Duration::from_secs(90));
    let json = JsonLimits {
        depth_max: 32,
        string_bytes_max: 65_536,
        object_entries_max: 500,
        strings_max: 1_000,
        ..JsonLimits::default()
    };
    assert_eq!((public.json, local.json), (json, JsonLimits::default()));
    assert!(public.unauthenticated_metrics_access && !public.plain);
    assert_eq!(local.address.to_string(), "127.0.0.1:8300");
    assert!(local.plain && local.tls_files.is_none());

    let storage = &config.storage;
    assert_eq!(storage.path, Path::new("/opt/vault/data"));
    assert_eq!(storage.node_name.as_str(), "vault-2");
    assert_eq!((storage.snapshot_entries, storage.keep_entries), (8192, 10_000));
    let [first, second] = storage.retry_join.as_slice() else { panic!("two nodes") };
    assert_eq!(first.leader_cluster_addr.to_string(), "vault-1.example.com:8201");
    assert_eq!(second.leader_cluster_addr.to_string(), "vault-3.example.com:9301");

    let [file, hashed] = config.audit.devices.as_slice() else { panic!("two devices") };
    let path = PathBuf::from("/var/log/vault/audit.log");
    assert_eq!(file.target, Target::File { path, mode: 0o640 });
    assert_eq!((file.device.path.as_str(), hashed.device.path.as_str()), ("file/", "second/"));
    let path = PathBuf::from("/etc/conclave/second.log");
    assert_eq!(hashed.target, Target::File { path, mode: 0o600 });
    assert!(hashed.device.hash_paths && !file.device.hash_paths);
}

#[test]
fn hcl_and_json_are_equivalent() {
    let hcl = parse(
        r#"
        listener "tcp" { address = "127.0.0.1:8200" tls_disable = true }
        storage "raft" {
          path = "data" node_id = "node-1"
          retry_join { leader_api_addr = "https://a:8200" }
          retry_join { leader_api_addr = "https://b:8200" }
        }
        audit "file" "one" { options { file_path = "audit.log" } }"#,
    );
    let json = parse(
        r#"{
        "listener": {"tcp": {"address": "127.0.0.1:8200", "tls_disable": true}},
        "storage": {"raft": {"path": "data", "node_id": "node-1", "retry_join": [
            {"leader_api_addr": "https://a:8200"}, {"leader_api_addr": "https://b:8200"}]}},
        "audit": {"file": {"one": {"options": {"file_path": "audit.log"}}}}}"#,
    );
    let hcl = hcl.expect("it is valid");
    assert_eq!(hcl, json.expect("it is valid"));
    assert_eq!(hcl.api_addr.to_string(), "http://127.0.0.1:8200");
}

#[test]
fn unenforceable_security_settings_are_rejected() {
    for line in [
        "tls_require_and_verify_client_cert = true tls_disable = true",
        "chroot_namespace = \"team\"",
    ] {
        let text = format!(
            "listener \"tcp\" {{\n {line}\n}}\nstorage \"raft\" {{ path = \"d\" node_id = \"n\" }}"
        );
        let error = parse(&text).expect_err(line).to_string();
        assert!(error.starts_with("configuration:2:2: `listener.tcp."), "{error}");
        assert!(error.contains("is not supported"), "{error}");
    }
}

#[test]
fn vault_duration_formats_are_accepted() {
    for (text, seconds) in
        [("90", 90), ("\"90\"", 90), ("\"90s\"", 90), ("\"1m30s\"", 90), ("\"1d\"", 86_400)]
    {
        let text = format!(
            "listener \"tcp\" {{ max_request_duration = {text} }}
             storage \"raft\" {{ path = \"d\" node_id = \"n\" }}"
        );
        let config = parse(&text).expect(&text);
        assert_eq!(config.listeners[0].request_duration_max, Duration::from_secs(seconds));
    }
}

fn listener_with(lines: &str) -> Result<Listener, ConfigError> {
    let storage = r#"storage "raft" { path = "d" node_id = "n" }"#;
    let config = parse(&format!("listener \"tcp\" {{\n{lines}\n}}\n{storage}"));
    config.map(|mut config| config.listeners.remove(0))
}

#[test]
fn only_listed_proxies_are_trusted() {
    let proxies = |value: &str| {
        let line = format!("x_forwarded_for_authorized_addrs = {value}");
        listener_with(&line).map(|listener| listener.proxies)
    };
    let listed = proxies(r#"["10.0.0.0/8", "::1"]"#).unwrap().unwrap();
    assert!(listed.refuses_others && listed.requires_header && listed.hop_skips == 0);
    assert_eq!(proxies(r#""10.0.0.0/8, ::1""#).unwrap(), Some(listed));
    for none in ["[]", r#""""#] {
        assert_eq!(proxies(none).unwrap(), None);
    }
    for invalid in [r#"",""#, r#""proxy.example""#, "[1]"] {
        assert!(proxies(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn invalid_and_reserved_custom_headers_are_rejected() {
    let custom = |line: &str| listener_with(&format!("custom_response_headers {{ {line} }}"));
    custom(r#""default" = { "A" = ["b", "c"], "D" = ["e"] }, "2xx" = { "A" = ["f"] }"#).unwrap();
    for (line, expected) in [
        (r#""6xx" = { "A" = ["b"] }"#, "a status class"),
        (r#""200" = { "Content-Length" = ["1"] }"#, "reserved for the server"),
        (r#""200" = { "X-Vault-Index" = ["1"] }"#, "reserved for the server"),
        (r#""200" = { "A" = ["b\nC: d"] }"#, "printable"),
    ] {
        let error = custom(line).expect_err(line).to_string();
        assert!(error.contains(expected), "{error}");
    }
}
