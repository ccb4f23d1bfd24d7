//! One golden case for each error.

use super::*;

/// The block of a minimal valid file into which a case is inserted. The case starts on line 2.
#[derive(Debug, Clone, Copy)]
enum In {
    Whole,
    Listener,
    Raft,
    Root,
}

impl In {
    fn file(self, extra: &str) -> String {
        const RAFT: &str = "storage \"raft\" { path = \"d\" node_id = \"n\" }";
        match self {
            Self::Whole => extra.to_owned(),
            Self::Listener => format!("listener \"tcp\" {{\n{extra}\n}}\n{RAFT}"),
            Self::Raft => format!("storage \"raft\" {{\n{extra}\n}}\nlistener \"tcp\" {{}}"),
            Self::Root => format!("listener \"tcp\" {{}}\n{extra}\n{RAFT}"),
        }
    }
}

#[test]
fn errors_give_location_key_and_expected_value() {
    for (part, extra, expected) in GOLDEN {
        let error = parse(&part.file(extra)).expect_err("it is invalid");
        assert_eq!(error.to_string(), format!("configuration{expected}"), "{part:?} {extra}");
    }
}

#[test]
fn ignored_vault_keys_are_accepted_and_warn_only_if_enabled() {
    for (part, table) in [
        (In::Root, super::super::vault::ROOT),
        (In::Listener, super::super::vault::LISTENER),
        (In::Raft, super::super::vault::RAFT),
    ] {
        let raft = if matches!(part, In::Raft) { "path = \"d\" node_id = \"n\"\n" } else { "" };
        for (key, reason) in table {
            let config = parse(&part.file(&format!("{raft}{key} = true"))).expect(key);
            assert_eq!(config.warnings.len(), usize::from(reason.is_some()), "{key}");
            let config = parse(&part.file(&format!("{raft}{key} = false"))).expect(key);
            assert_eq!(config.warnings, Vec::<String>::new(), "{key} is disabled");
        }
    }
}

const GOLDEN: &[(In, &str, &str)] = &[
    (In::Whole, "{\n  \"listener\": ,\n}", ":2:15: expected a value, found something else"),
    (In::Whole, "listener \"tcp\" {\n  address = \n}", ":3:1: expected a value, found '}'"),
    (In::Whole, "[]", ":1:1: expected a key, found '['"),
    (
        In::Whole,
        "",
        ": `listener` is missing; set it to a block `listener \"tcp\"` with an `address`",
    ),
    (
        In::Whole,
        "listener \"tcp\" {}",
        ": `storage` is missing; set it to a block `storage \"raft\"` with `path` and `node_id`",
    ),
    (In::Whole, "listner \"tcp\" {}", ":1:1: unknown key `listner`; did you mean `listener`?"),
    (In::Root, "aip_addr = \"x\"", ":2:1: unknown key `aip_addr`; did you mean `api_addr`?"),
    (
        In::Root,
        "log_level = \"warn\" log_level = \"info\"",
        ":2:20: `log_level` is already set at configuration:2:1; remove one of them",
    ),
    (
        In::Root,
        "listener \"udp\" { address = \"/run/x\" }",
        ":2:10: `listener[1].udp` is not supported: the type must be \"tcp\" or \"unix\"",
    ),
    (
        In::Listener,
        "address = \"8200\"",
        ":2:1: `listener.tcp.address` is invalid; set it to host:port, such as \"127.0.0.1:8200\" or \
         \"[::1]:8200\"",
    ),
    (In::Listener, "address = []", ":2:1: `listener.tcp.address` is invalid; set it to a string"),
    (
        In::Listener,
        "address = \"127.0.0.1:65535\"",
        ":2:1: `listener.tcp.address` is invalid; set it to a port below 65535, or set \
         `cluster_address` too",
    ),
    (
        In::Listener,
        "tls_disable = \"maybe\"",
        ":2:1: `listener.tcp.tls_disable` is invalid; set it to true or false",
    ),
    (
        In::Listener,
        "tls_cert_file = \"c\"",
        ":1:10: `listener.tcp.tls_key_file` is missing; set it to the path of the certificate's \
         private key",
    ),
    (
        In::Listener,
        "tls_cert_file = \"c\"\ntls_keyfile = \"k\"",
        ":3:1: unknown key `listener.tcp.tls_keyfile`; did you mean `tls_key_file`?",
    ),
    (
        In::Listener,
        "max_request_size = 1",
        ":2:1: `listener.tcp.max_request_size` is invalid; set it to an integer of at least 65536, or \
         0 for the default",
    ),
    (
        In::Listener,
        "max_request_duration = \"5 days\"",
        ":2:1: `listener.tcp.max_request_duration` is invalid; set it to a duration like \"90s\", \
         \"500ms\", \"2m\" or \"1h\"",
    ),
    (
        In::Raft,
        "node_id = \"n\"",
        ":1:9: `storage.raft.path` is missing; set it to the path of the data directory",
    ),
    (
        In::Raft,
        "path = \"d\"\nnode_id = \"a/b\"",
        ":3:1: `storage.raft.node_id` is invalid; set it to a name of 1 to 63 letters, digits, `-`, \
         `_` or `.`",
    ),
    (
        In::Raft,
        "path = \"d\" node_id = \"n\"\nretry_join {}",
        ":3:1: `storage.raft.retry_join.leader_api_addr` is missing; set it to a peer's URL, such as \
         https://node1:8200",
    ),
    (
        In::Root,
        "cluster_addr = \"0.0.0.0:8201\"",
        ":2:1: `cluster_addr` is invalid; set it to an address that other nodes can connect to, not \
         0.0.0.0 or [::]",
    ),
    (
        In::Root,
        "seal \"ocikms\" { region = \"eu\" }",
        ":2:6: `seal.ocikms` is not supported: the type must be shamir, static, awskms, azurekeyvault, \
         gcpckms, pkcs11 or transit",
    ),
    (
        In::Root,
        "seal \"static\" {}",
        ":2:6: `seal.static.current_key` is missing; set it to `file://PATH`, `env://NAME` or the key",
    ),
    (
        In::Root,
        "audit \"file\" { options { file_path = \"a\" hmac_acessor = false } }",
        ":2:16: `audit.file.options` is invalid; set it to options that this device type supports",
    ),
    (
        In::Root,
        "log_level = \"loud\"",
        ":2:1: `log_level` is invalid; set it to one of \"error\", \"warn\", \"info\", \"debug\", \
         \"trace\"",
    ),
    (
        In::Root,
        "raft { heartbeat_ms = 300 }",
        ":2:1: `raft.election_timeout_ms_min` is invalid; set it to at least twice `heartbeat_ms`",
    ),
    (
        In::Root,
        "telemetry { statsd_adress = \"x\" }",
        ":2:13: unknown key `telemetry.statsd_adress`; did you mean `statsd_address`?",
    ),
    (
        In::Root,
        "api_addr = \"ftp://a\"",
        ":2:1: `api_addr` is invalid; set it to a URL such as \"https://node1.example:8200\"",
    ),
    (
        In::Root,
        "api_addr = \"https://{{ GetMagicIP }}\"",
        ":2:1: `api_addr` is invalid; set it to an address, or a template that yields one (the \
         template uses an unsupported function or argument)",
    ),
    (
        In::Root,
        "default_lease_ttl = \"2h\" max_lease_ttl = \"1h\"",
        ":2:1: `default_lease_ttl` is invalid; set it to at most `max_lease_ttl`",
    ),
];
