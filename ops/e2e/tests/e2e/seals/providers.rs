//! Each key service on its own.

use conclave_e2e::Cluster;
use conclave_fakes::Fake;
use conclave_testkit::{Moto, start_vault, wait_for};
use serde_json::json;

use crate::seals::fakes::{CLIENT_SECRET, Clouds};
use crate::seals::server::{MIGRATED, Server, disabled, shares, with};
use crate::seals::services::{PIN, aws, softhsm, static_key, transit};

#[test]
#[ignore = "needs moto"]
fn aws_kms_unseals_rekeys_and_restores() {
    let mut server = Server::new();
    let moto = Moto::start(server.directory());
    let seal = aws(&moto);
    let forged = seal.replace(&moto.secret_key, "wrong");
    let (status, refusal) = server.restart(&forged).api.request("POST", "sys/init", json!({}));
    assert!(status == 400 && refusal.to_string().contains("SignatureDoesNotMatch"), "{refusal}");
    let shares = server.restart(&seal).init(2);
    assert_eq!(server.status()["type"], "awskms");
    let backup = server.backup();
    server.rekey("sys/rekey-recovery-key", &shares);
    server.restart(&forged).stays_sealed("SignatureDoesNotMatch");
    server.restart(&seal).serves();
    server.restart(&aws(&moto)).logs(MIGRATED);
    let shown = server.api.get("sys/config/state/sanitized").to_string() + &server.log();
    assert!(shown.contains("awskms") && !shown.contains(&moto.secret_key));

    let mut replacement = Server::new();
    replacement.restart(&seal).init(0);
    replacement.restore("snapshot-force", &backup).unwrap();
    replacement.log_in(server.api.token());
    replacement.serves();
}

#[test]
fn azure_and_google_cloud_follow_key_versions() {
    let mut server = Server::new();
    let clouds = Clouds::start(&mut server);
    let both = format!("seal_mode = \"all\"\n{}{}", clouds.azure, clouds.gcp);
    clouds.state().throttled = 2;
    server.restart(&both).init(1);
    server.restart(&both.replace(CLIENT_SECRET, "wrong")).stays_sealed("invalid_client");
    clouds.state().version = 1;
    server.restart(&both).logs(MIGRATED);
    clouds.state().oldest_version = 1;
    server.restart(&both).serves();
    clouds.state().oldest_version = 2;
    server.restart(&both).stays_sealed("do not decrypt");
}

#[test]
#[ignore = "needs softhsm2-util"]
fn an_hsm_unseals_with_aes_and_rsa_keys() {
    let mut server = Server::new();
    let aes = softhsm(&mut server);
    server.restart(&aes).init(0);
    // SoftHSM rewrites this file in place at each login, so the node must stay logged in.
    let token = server.directory().join("tokens").read_dir().unwrap().next().unwrap().unwrap();
    let modified = || token.path().join("token.object").metadata().unwrap().modified().unwrap();
    let before = modified();
    server.api.post("sys/rotate/root", json!({}));
    assert_eq!(modified(), before);
    // With nothing that an operator could enter, a restart unseals.
    server.api.post("sys/seal", json!({}));
    server.until("the seal", |status| status["sealed"] == true);
    server.restart(&aes).serves();
    let rsa = with(&aes.replace("first", "second"), r#"rsa_oaep_hash = "sha1""#);
    server.restart(&with(&rsa, "mechanism = 0x0009")).logs(MIGRATED);
    server.restart(&rsa).serves();
    server.environment.push(("VAULT_HSM_PIN", format!("{PIN}-wrong")));
    server.restart(&rsa).stays_sealed("rejected the PIN");
    assert!(!server.log().contains(PIN));
    // Another token, with other keys under the same labels.
    let mut other = Server::new();
    softhsm(&mut other);
    other.restart(&with(&rsa, "mechanism = 0x0009")).init(0);
    server.environment.clone_from(&other.environment);
    server.restart(&rsa).stays_sealed("do not decrypt");
}

#[test]
#[ignore = "needs vault"]
fn transit_verifies_tls_and_migrates_to_vault() {
    let (cluster, mut server) = (Cluster::start_with(1, &[], ""), Server::new());
    let (untrusted, token) = transit(&cluster.api());
    let seal = with(&untrusted, &format!("tls_ca_cert = {:?}", cluster.ca_file.as_ref().unwrap()));
    server.restart(&seal).init(1);
    server.restart(&untrusted).stays_sealed("certificate");
    server.restart(&seal.replace(&token, "wrong")).stays_sealed("403");

    let (_vault, api) = start_vault(cluster.directory(), "root");
    let (other, token) = transit(&api);
    server.restart(&(disabled(&seal) + &other)).logs(MIGRATED);
    let lookup = || api.with_token(&token).get("auth/token/lookup-self");
    wait_for("a renewal", || lookup()["data"]["last_renewal_time"].as_u64());
    server.environment = vec![
        ("VAULT_SEAL_TYPE", "transit".into()),
        ("VAULT_ADDR", api.address.clone()),
        ("VAULT_TOKEN", token),
        ("VAULT_TRANSIT_SEAL_MOUNT_PATH", "transit".into()),
        ("VAULT_TRANSIT_SEAL_KEY_NAME", "unseal".into()),
    ];
    server.restart("").serves();
}

#[test]
fn a_transit_error_cannot_repeat_the_token_or_the_key() {
    let service = Fake::start((), |(), request| {
        let (token, key) = (request.get("x-vault-token"), request.json["plaintext"].as_str());
        (403, json!({"errors": [format!("denied {token:.12} for {:.12}", key.unwrap_or(token))]}))
    });
    let seal = format!(
        r#"seal "transit" {{ address = "{}" token = "Jq81LmZx04TtPw7v" mount_path = "t" key_name = "k" }}
        initialize "access" {{
            request "enable" {{ operation = "update" path = "sys/auth/userpass" data = {{ type = "userpass" }} }}
        }}"#,
        service.url
    );
    let mut server = Server::new();
    server.restart(&seal).logs("encrypt/k returned 403: denied [redacted] for [redacted]");
    assert!(!server.log().contains("Jq81LmZx"));
}

#[test]
fn the_first_start_waits_for_its_kms() {
    let mut server = Server::new();
    let clouds = Clouds::start(&mut server);
    let initialize = r#"initialize "access" {
        request "enable" { operation = "update" path = "sys/auth/userpass" data = { type = "userpass" } }
    }"#;
    clouds.state().gcp_is_down = true;
    server.restart(&format!("{}{initialize}", clouds.gcp)).logs("not initializing a cluster");
    clouds.state().gcp_is_down = false;
    server.logs("the cluster is initialized");
}

#[test]
fn only_sudo_creates_the_first_recovery_shares() {
    let (mut server, path) = (Server::new(), "sys/rotate/recovery/init");
    server.restart(&static_key('a')).init(0);
    server.restart(&disabled(&static_key('a'))).logs("this cluster has none");
    server.restart(&(static_key('a') + "compat = \"vault\"")).serves();
    let policy = format!(r#"path "{path}" {{ capabilities = ["update"] }}"#);
    server.write("sys/policies/acl/rekey", json!({"policy": policy}));
    let created = server.write("auth/token/create", json!({"policies": ["rekey"]}));
    let plan = json!({"secret_shares": 2, "secret_threshold": 2});
    for token in ["", created["auth"]["client_token"].as_str().unwrap()] {
        assert_eq!(server.api.with_token(token).request("POST", path, plan.clone()).0, 403);
    }
    let shares = shares(&server.write(path, plan.clone())["data"]["keys"]);
    let again = server.write(path, plan);
    assert!(again["data"]["required"] == 2 && again["data"]["keys"].is_null(), "{again}");
    server.restart("").unseal(&shares, &[]);
    server.serves();
}

#[test]
fn invalid_blocks_are_refused_by_name() {
    for (seals, expected) in [
        (r#"seal "awskms" {}"#, "`kms_key_id` is missing"),
        (r#"seal "awskms" { kms_keyy_id = "a" }"#, "kms_key_id"),
        (r#"seal "awskms" { kms_key_id = "a" access_key = "a" }"#, "`secret_key` is missing"),
        (r#"seal "azurekeyvault" { key_name = "a" }"#, "`vault_name` is missing"),
        (r#"seal "gcpckms" { credentials = "{\"a\": 1}" }"#, "not its content"),
        (r#"seal "transit" { address = "ftp://127.0.0.1" }"#, "`address` must be"),
        (r#"seal "pkcs11" { mechanism = "0x1085" }"#, "padding oracle"),
        (r#"seal "pkcs11" { pin = "file://absent" }"#, "seal.pkcs11.pin"),
        (r#"seal "pkcs11" { lib = "./absent.so" slot = 0 pin = "1" key_label = "a" }"#, "`lib`"),
        (&(static_key('a') + &static_key('b')), "seal_mode"),
    ] {
        let output = Server::new().command(seals).arg("--verify-only").output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(expected), "{seals}: {error}");
    }
}
