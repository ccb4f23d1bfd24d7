//! `docs/reference/configuration.md` names every key and variable that the code reads, except for
//! those without effect, which are in `docs/vault/configuration.md`.

use std::cell::RefCell;
use std::collections::BTreeSet;

use super::*;

const REFERENCE: &str = concat!(
    include_str!("../../../../../docs/reference/configuration.md"),
    include_str!("../../../../../docs/vault/configuration.md")
);

/// Contains every block type. Parsing a block looks up all of its keys, whether set or not.
const EVERY_BLOCK: &str = r#"
listener "tcp" { telemetry {} }
listener "unix" { address = "socket" }
storage "raft" { path = "data" node_id = "n" retry_join { leader_api_addr = "https://a" } }
seal "static" { key_file = "key" }
seal "awskms" {}
seal "azurekeyvault" {}
seal "gcpckms" {}
seal "pkcs11" {}
seal "transit" {}
seal_mode = "any"
audit "file" { options { file_path = "log" } }
audit "syslog" { options {} }
audit "socket" { options { address = "a:1" } }
backup "a" { interval = "1h" storage_type = "aws-s3" aws_s3_bucket = "b" }
backup "b" { interval = "1h" storage_type = "google-gcs" google_gcs_bucket = "b" }
backup "c" {
  interval = "1h" storage_type = "azure-blob" azure_account_name = "a" azure_container_name = "c"
}
initialize "a" { request "b" { operation = "read" path = "sys/mounts" } }
acme {}
kms_library "pkcs11" { name = "a" library = "b" }
local_reads { max_staleness = "2s" }
peer_unseal {}
raft {}
telemetry {}
user_lockout "all" {}
"#;

thread_local! {
    static KEYS: RefCell<BTreeSet<(String, String)>> = RefCell::default();
}

/// Records a key that the parser looks up.
pub(crate) fn record_key(dotted_path: &str, key: &str) {
    let block = dotted_path.split(['.', '[']).next().unwrap_or_default();
    KEYS.with_borrow_mut(|keys| keys.insert((block.to_owned(), key.to_owned())));
}

/// Every key that the parser looks up, after its top-level block. That is empty for a top-level key.
pub(crate) fn keys_by_block() -> BTreeSet<(String, String)> {
    parse(EVERY_BLOCK).expect("it is valid");
    KEYS.take()
}

fn assert_documented(names: impl IntoIterator<Item = String>) {
    let missing = names.into_iter().filter(|name| !REFERENCE.contains(&format!("`{name}`")));
    assert_eq!(
        missing.collect::<Vec<_>>(),
        [""; 0],
        "missing from docs/reference/configuration.md"
    );
}

#[test]
fn every_key_is_in_the_reference() {
    let keys = BTreeSet::from_iter(keys_by_block().into_iter().map(|(_, key)| key));
    assert!(["max_lease_ttl", "socket_mode"].iter().all(|key| keys.contains(*key)));
    assert_documented(keys);
}

#[test]
fn every_variable_is_in_the_reference() {
    assert_documented(variables().map(|(name, _)| name).filter(|name| name.starts_with("VAULT_")));
}

#[test]
fn the_first_example_is_valid() {
    let example = REFERENCE.split("```hcl").nth(1).and_then(|rest| rest.split("```").next());
    let config = parse(example.expect("there is an example")).expect("it is valid");
    assert_eq!(config.warnings, [""; 0]);
}
