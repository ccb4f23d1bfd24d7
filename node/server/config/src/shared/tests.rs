//! The classes of the keys, their canonical forms, the comparison and the editing of files.

use std::collections::BTreeSet;

use super::blocks::AUDIT_OPTIONS;
use super::keys::{KEYS, Scope, scope};
use super::*;
use crate::tests::keys_by_block;
use crate::{Overrides, vault};

mod comparing;
mod editing;

const NODE: &str = "listener \"tcp\" {}\nstorage \"raft\" { path = \"data\" node_id = \"n\" }\n";
const REFERENCE: &str = include_str!("../../../../../docs/reference/configuration.md");

/// Gives every key of every shared setting a value other than its default.
const EVERYTHING: &str = r#"
max_lease_ttl = "8h" default_lease_ttl = "90m" hand_over_timeout = "1500ms"
emulate_vault = true compat = "vault" report_enterprise = true ui = true
danger_development_mode = true
unsafe_allow_api_audit_creation = true allow_audit_log_prefixing = true
outbound_allow = ["*.example.com", "10.0.0.0/8"]
plugin_directory = "/opt/plugins" database_plugin_timeout = "9s" join_secret_file = "secret"
acme { allow_loopback = true http_port = 8080 tls_port = 8443 }
peer_unseal { allow = true allow_join_secret_members = true }
raft {
  heartbeat_ms = 50 election_timeout_ms_min = 500 election_timeout_ms_max = 900 read_linger_ms = 1
}
user_lockout "ldap" {
  lockout_threshold = 3 lockout_duration = "1h" lockout_counter_reset = "2h" disable_lockout = true
}
telemetry {
  metrics_prefix = "a" prefix_filter = ["+a.b", "-a.c"] filter_default = false
  enable_hostname_label = true usage_gauge_period = "none" maximum_gauge_cardinality = 9
}
audit "file" "a" {
  description = "costs \u0024{1} or \"2\""
  options {
    file_path = "/logs/a.log" mode = "0640" prefix = "p" filter = "operation == list" sync = true
    rotate_bytes = 5000 rotate_max_files = 2 rotate_min_age = "36h" danger_log_raw = true
    hmac_accessor = false hmac_names = false hash_paths = true elide_list_responses = true
  }
}
audit "syslog" {
  path = "b/c"
  options { facility = "LOCAL0" tag = "t" socket = "/run/log" max_message_size = 9000 }
}
audit "socket" "d" {
  options { address = "logs:1" socket_type = "udp" write_timeout = "1s" fallback = true }
}
backup "a" { interval = "1h" retain = 3 thin_out = true storage_type = "local" path_prefix = "b" }
backup "b" {
  interval = "2h" storage_type = "aws-s3" aws_s3_bucket = "b" path_prefix = "p" aws_s3_region = "r"
  aws_s3_endpoint = "https://s3" aws_s3_kms_key = "k" aws_s3_force_path_style = false
}
backup "c" {
  interval = "3h" storage_type = "azure-blob" azure_account_name = "a" azure_container_name = "c"
  azure_auth_mode = "managed" azure_client_id = "i" azure_endpoint = "https://a"
  azure_blob_environment = "AzureChinaCloud"
}
backup "d" {
  interval = "4h" storage_type = "google-gcs" google_gcs_bucket = "b" google_endpoint = "https://g"
}
"#;

const CREDENTIALS: &str = r#"
backup "e" {
  interval = "1h" storage_type = "azure-blob" azure_account_name = "a" azure_container_name = "c"
  azure_account_key = "hunter2"
}
backup "f" {
  interval = "1h" storage_type = "google-gcs" google_gcs_bucket = "b"
  google_service_account_key = "hunter2"
}
backup "g" {
  interval = "1h" storage_type = "aws-s3" aws_s3_bucket = "b" aws_s3_endpoint = "https://a:hunter2@b"
}
audit "socket" "h" { options { address = "logs:1" prefix = "hunter2 " } }
"#;

fn config_in(directory: &str, text: &str) -> NodeConfig {
    NodeConfig::parse(&format!("{NODE}{text}"), directory.as_ref()).expect(text)
}

fn shared_in(directory: &str, text: &str) -> SharedSettings {
    SharedSettings::of(&config_in(directory, text), &[Path::new(directory).join("node.hcl")])
}

fn shared(text: &str) -> SharedSettings {
    shared_in("/etc/conclave", text)
}

fn hcl_of(shared: &SharedSettings) -> String {
    Vec::from_iter(shared.settings.iter().map(|setting| setting.to_hcl(None))).join("\n")
}

#[test]
fn every_key_is_shared_or_belongs_to_a_node() {
    let written = hcl_of(&shared(&format!("{EVERYTHING}{CREDENTIALS}")));
    let words: BTreeSet<_> = written.split_whitespace().collect();
    let is_ignored =
        |key: &str| vault::ROOT.iter().chain(vault::TELEMETRY).any(|(name, _)| *name == key);
    for (block, key) in keys_by_block().iter().filter(|(_, key)| !is_ignored(key)) {
        let top = if block.is_empty() { key } else { block };
        let Some(scope) = scope(top) else {
            panic!("add `{top}` to KEYS in node/server/config/src/shared/keys.rs");
        };
        // An audit device's `path` becomes its label, and `local` has no effect.
        let is_covered = words.contains(key.as_str()) || ["path", "local"].contains(&key.as_str());
        assert!(
            is_covered || matches!(scope, Scope::Node),
            "add `{key}` to the canonical form of `{top}` in node/server/config/src/shared, and to \
             EVERYTHING in this test"
        );
    }
}

/// The audit crate's tests hold its options to this table of the reference.
#[test]
fn every_audit_option_has_a_canonical_form() {
    let rows =
        section("`audit`").lines().filter_map(|row| row.strip_prefix("| ")?.split('|').next());
    let documented: BTreeSet<_> = rows.flat_map(names_in).collect();
    let known: BTreeSet<_> = AUDIT_OPTIONS.iter().map(|(name, _)| *name).collect();
    assert_eq!(
        documented, known,
        "update AUDIT_OPTIONS in node/server/config/src/shared/blocks.rs"
    );
}

#[test]
fn the_reference_marks_the_shared_keys() {
    let rows = section("Shared settings").lines().filter_map(|row| row.strip_prefix("| "));
    let marked: BTreeSet<_> =
        rows.filter_map(|row| row.split('|').next()).flat_map(names_in).collect();
    let shared = KEYS.iter().filter(|(_, scope)| !matches!(scope, Scope::Node));
    assert_eq!(marked, shared.map(|(key, _)| *key).collect::<BTreeSet<_>>());
}

fn section(heading: &str) -> &'static str {
    let (_, rest) = REFERENCE.split_once(&format!("\n## {heading}\n")).expect(heading);
    rest.split("\n## ").next().unwrap()
}

fn names_in(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

#[test]
fn the_canonical_form_configures_the_same_node() {
    let (original, settings) = (config_in("/etc/conclave", EVERYTHING), shared(EVERYTHING));
    let lines = Vec::from_iter(settings.settings.iter().map(Setting::to_line)).join("\n");
    for text in [hcl_of(&settings), lines] {
        assert_eq!(shared(&text), settings);
        let copy = config_in("/etc/conclave", &text);
        assert_eq!(original.changes_needing_restart(&copy), [""; 0], "{text}");
    }
    let encoded = serde_json::to_vec(&settings).unwrap();
    assert_eq!(serde_json::from_slice::<SharedSettings>(&encoded).unwrap(), settings);
}

#[test]
fn equal_values_are_equal_however_they_are_written() {
    for [one, other] in [
        [r#"max_lease_ttl = "8h""#, r#"MaxLeaseTTL = "480m" default_lease_ttl = 28800"#],
        ["", r#"max_lease_ttl = "32d" default_lease_ttl = "768h" hand_over_timeout = "30s""#],
        ["", "ui = \"f\" acme { http_port = 80 } peer_unseal {} raft { heartbeat_ms = 100 }"],
        [
            "",
            r#"user_lockout "all" { lockout_threshold = 5 } telemetry { usage_gauge_period = 60 }"#,
        ],
        [
            r#"outbound_allow = ["10.1.2.3/8", "DB.example.com.", "10.9.9.9"]"#,
            r#"outbound_allow = "db.example.com, 10.9.9.9/32, 10.0.0.0/8, 10.9.9.9""#,
        ],
        [
            r#"user_lockout "all" { lockout_threshold = 3 }"#,
            r#"user_lockout { ldap { lockout_threshold = 3 } userpass { lockout_threshold = 3 } }"#,
        ],
        [
            r#"audit "file" { options { path = "a" rotate_bytes = "5000" mode = "600" sync = 0 } }"#,
            r#"audit "file" "file" { options { rotate_bytes = 5000 file_path = "a" } }"#,
        ],
    ] {
        assert_eq!(shared(one), shared(other));
    }
}

#[test]
fn no_credential_leaves_the_node() {
    let (settings, defaults) = (shared(CREDENTIALS), SharedSettings::defaults());
    assert!(!serde_json::to_string(&settings).unwrap().contains("hunter2"));
    let blocks = settings.settings.iter().filter(|it| defaults.get(&it.keys).is_none());
    let moved = Vec::from_iter(blocks.map(|it| it.moved([&settings.directories; 2], &|_| true)));
    let keys = ["prefix", "azure_account_key", "google_service_account_key", "aws_s3_endpoint"];
    assert_eq!(moved, keys.map(|key| Err(Obstacle::Credential(key.into()))));
}

#[test]
fn paths_are_mapped_to_the_other_machine() {
    let local = |name: &str, path: &str| {
        format!(
            r#"backup "{name}" {{ interval = 1 storage_type = "local" path_prefix = "{path}" }}"#
        )
    };
    let file = |name: &str, path: &str| {
        format!(r#"audit "file" "{name}" {{ options {{ file_path = "{path}" }} }}"#)
    };
    let [data, logs, backups] = ["/lib", "/log", "/safe"].map(|path| Some(path.into()));
    let to = Directories { data, logs, backups, config: Some("/etc".into()) };
    for (block, expected) in [
        (file("b", "logs/more/b.log"), "/log/more/b.log"),
        (file("b", "data/b.log"), "/lib/b.log"),
        (file("b", "/elsewhere/b.log"), "/log/b.log"),
        (file("b", "logs/../../b.log"), "/log/b.log"),
        (local("b", "/mnt/first"), "/safe"),
        (local("b", "/mnt/first/weekly"), "/safe/weekly"),
        (local("b", "weekly"), "/etc/weekly"),
        (local("b", "/mnt/common"), "/mnt/common"),
        (local("b", "/mnt/other"), "`path_prefix` names /mnt/other on the other machine"),
    ] {
        let first = file("a", "logs/a.log") + &local("a", "/mnt/first");
        let from = shared_in("/srv", &format!("{first}\n{block}"));
        let setting = from.settings.iter().find(|it| it.keys.last().unwrap() == "b").unwrap();
        match setting.moved([&from.directories, &to], &|path| path.ends_with("common")) {
            Ok(moved) => assert!(moved.to_line().contains(&format!("{expected:?}")), "{moved:?}"),
            Err(obstacle) => assert_eq!(obstacle.to_string(), expected),
        }
    }
}
