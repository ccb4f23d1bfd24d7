//! SSH certificates from Conclave and from Vault, compared field by field as `ssh-keygen` reads them.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use conclave_e2e::{Cluster, run};
use conclave_testkit::{Api, start_vault};
use serde_json::{Value, json};

use crate::access::{command, output, save};

#[test]
#[ignore = "needs ssh-keygen, vault"]
fn signing_routes_produce_the_same_certificates_as_vault() {
    let cluster = Cluster::start(1);
    let (_vault, vault) = start_vault(cluster.directory(), "root");
    let [private_key, public_key] = key_pair(&cluster, "ca", "rsa -b 2048");
    let apis = [vault, cluster.api()].map(|api| {
        api.post("sys/mounts/ssh", json!({"type": "ssh"}));
        let ca = json!({"private_key": private_key, "public_key": public_key, "generate_signing_key": true});
        assert_eq!(api.post("ssh/config/ca", ca)["data"]["public_key"], public_key);
        let token = api.post("auth/token/create", json!({"display_name": "ci"}));
        api.with_token(token["auth"]["client_token"].as_str().unwrap())
    });
    let [_, user_key] = key_pair(&cluster, "id", "ed25519");
    for line in include_str!("ssh_vault.txt").lines().filter(|line| !line.starts_with('#')) {
        let (routes, line) = line.split_once(' ').unwrap();
        let (role, request) = line.split_once(" | ").unwrap();
        let role = with_defaults(
            role,
            json!({
                "key_type": "ca", "allow_user_certificates": true, "allow_host_certificates": true,
                "default_user": "ann", "allowed_users": "*", "allowed_domains": "a.test",
            }),
        );
        for api in &apis {
            api.post("ssh/roles/r", role.clone());
        }
        for route in routes.split(',') {
            let body = with_defaults(
                request,
                match route {
                    "sign" => json!({"public_key": user_key}),
                    _ => json!({"key_type": "ed25519"}),
                },
            );
            let [expected, actual] =
                apis.each_ref().map(|api| describe(&cluster, api, route, &body));
            assert_eq!(actual, expected, "{route} {line}");
        }
    }
}

fn key_pair(cluster: &Cluster, name: &str, kind: &str) -> [String; 2] {
    run(command(cluster, &format!("ssh-keygen -t {kind} -f {name}")).args(["-N", ""]));
    let path = |suffix| cluster.directory().join(format!("{name}{suffix}"));
    ["", ".pub"].map(|suffix| std::fs::read_to_string(path(suffix)).unwrap())
}

fn with_defaults(object: &str, mut defaults: Value) -> Value {
    let fields: serde_json::Map<_, _> = serde_json::from_str(object).unwrap();
    defaults.as_object_mut().unwrap().extend(fields);
    defaults
}

/// The status, the response's other fields, and the certificate without its random parts.
fn describe(cluster: &Cluster, api: &Api, route: &str, body: &Value) -> Vec<String> {
    let (status, response) = api.request("POST", &format!("ssh/{route}/r"), body.clone());
    let Some(certificate) = response["data"]["signed_key"].as_str() else {
        return vec![status.to_string()];
    };
    let data = &response["data"];
    save(cluster, "signed", certificate);
    let listing = output(cluster, "ssh-keygen -L -f signed");
    let serial = u64::from_str_radix(data["serial_number"].as_str().unwrap(), 16).unwrap();
    let lines = listing.lines().map(|line| match line.trim().split_once(": ") {
        Some(("Serial", number)) => format!("has its serial: {}", number == serial.to_string()),
        Some(("Valid", _)) => format!("seconds: {}", lifetime(certificate, serial)),
        // A generated key differs, and so does its hash at the end of the default key ID.
        Some(("Public key", key)) if route == "issue" => key.split(' ').next().unwrap().into(),
        Some(("Key ID", id)) if route == "issue" && id.len() > 64 => id[..id.len() - 65].into(),
        _ => line.trim().into(),
    });
    let has_warnings = response["warnings"].is_array();
    lines.chain([data["private_key_type"].to_string(), format!("warns: {has_warnings}")]).collect()
}

/// The two times follow the serial number, the type, the key ID and the principals.
fn lifetime(certificate: &str, serial: u64) -> u64 {
    let bytes = BASE64_STANDARD.decode(certificate.split_whitespace().nth(1).unwrap()).unwrap();
    let mut at = bytes.windows(8).position(|window| window == serial.to_be_bytes()).unwrap() + 12;
    for _ in 0..2 {
        at += 4 + u32::from_be_bytes(*bytes[at..].first_chunk().unwrap()) as usize;
    }
    let time = |at: usize| u64::from_be_bytes(*bytes[at..].first_chunk().unwrap());
    // Vault reads the clock once for each time. Every lifetime here is a multiple of 10 seconds.
    (time(at + 8) - time(at)) / 10 * 10
}
