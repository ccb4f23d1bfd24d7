//! CAs and signing keys on SoftHSM and in Moto's KMS, on three nodes, through a failover and an outage.

use std::process::Command;

use conclave_e2e::{Api, Cluster, run};
use conclave_testkit::{Moto, Service, SoftHsm, free_port, program, wait_for};
use serde_json::{Value, json};

use crate::pki::{VERIFY, download, expect_ocsp, mount, openssl, post, read, save, text};

#[test]
#[ignore = "needs cosign, moto, openssl, softhsm2-util, ssh, ssh-keygen, sshd"]
fn openssl_sshd_and_cosign_accept_what_devices_sign() {
    let home = tempfile::tempdir().unwrap();
    let (token, moto) = (SoftHsm::create(home.path()), Moto::start(home.path()));
    let mut cluster = Cluster::start_with(3, &[], &token.block());
    register_keys(&cluster.follower(), &token, &moto);
    set_up_engines(&cluster);
    let sshd = Sshd::start(&cluster);
    let use_every_key = |cluster: &Cluster| {
        certificates_verify(cluster);
        sshd.accepts_a_certificate(cluster);
        cosign(cluster, SIGN);
        cosign(cluster, VERIFY_BLOB);
    };
    use_every_key(&cluster);

    cluster.kill_leader();
    cluster.nodes.iter().for_each(|node| drop(node.api.retrying(&[503]).get("pki/issuer/default")));
    use_every_key(&cluster);

    survive_the_removal_of(&token, &cluster);
    use_every_key(&cluster);
    a_backup_alone_signs_nothing(&token, &cluster);
    let log = cluster.log();
    assert!(!log.contains(SoftHsm::PIN) && !log.contains(&moto.secret_key));
}

fn register_keys(api: &Api, token: &SoftHsm, moto: &Moto) {
    let aws = json!({
        "access_key": moto.access_key, "secret_key": moto.secret_key, "endpoint": moto.endpoint,
        "region": "us-east-1", "kms_key": "alias/root",
    });
    let p256 = json!({"mechanism": "0x1041", "curve": "P256"});
    for (path, mut fields, kind) in [
        ("awskms/root", aws, json!({"key_type": "ECDSA", "curve": "P256"})),
        ("pkcs11/pki", token.key_fields("pki"), json!({"mechanism": "0x0001", "key_bits": 2048})),
        ("pkcs11/ssh", token.key_fields("ssh"), p256.clone()),
        ("pkcs11/transit", token.key_fields("transit"), p256),
    ] {
        fields.as_object_mut().unwrap().extend(kind.as_object().unwrap().clone());
        fields["allow_generate_key"] = true.into();
        api.expect(204, "POST", &format!("sys/managed-keys/{path}"), fields);
        api.expect(204, "POST", &format!("sys/managed-keys/{path}/test/sign"), json!({}));
    }
}

/// Each mount uses the key of its own name.
fn set_up_engines(cluster: &Cluster) {
    let api = cluster.follower();
    mount(&api, "root");
    mount(&api, "pki");
    for engine in ["ssh", "transit"] {
        api.post(&format!("sys/mounts/{engine}"), json!({"type": engine}));
    }
    for name in ["root", "pki", "ssh", "transit"] {
        api.post(&format!("sys/mounts/{name}/tune"), json!({"allowed_managed_keys": name}));
    }
    let root = json!({"managed_key_name": "root", "common_name": "Root CA", "ttl": "3000d"});
    save(cluster, "root.pem", &post(&api, "root/root/generate/kms", root)["certificate"]);
    let request = json!({"managed_key_name": "pki", "common_name": "Issuing CA", "use_pss": true});
    let csr = post(&api, "pki/intermediate/generate/kms", request)["csr"].take();
    let request = json!({"csr": csr, "ttl": "365d", "format": "pem_bundle"});
    let signed = post(&api, "root/root/sign-intermediate", request)["certificate"].take();
    save(cluster, "ca.pem", &signed);
    api.post("pki/intermediate/set-signed", json!({"certificate": signed}));
    for (role, no_store) in [("stored", false), ("unstored", true)] {
        let fields = json!({
            "allow_any_name": true, "key_type": "ec", "ttl": "72h", "no_store": no_store, "use_pss": no_store,
        });
        api.post(&format!("pki/roles/{role}"), fields);
    }
    api.post("ssh/config/ca", json!({"managed_key_name": "ssh"}));
    let role = json!({"key_type": "ca", "allow_user_certificates": true, "allowed_users": "*"});
    api.post("ssh/roles/user", role);
    api.post("transit/keys/release", json!({"type": "managed_key", "managed_key_name": "transit"}));
}

fn issue(cluster: &Cluster, api: &Api, role: &str) -> Value {
    let issued = post(api, &format!("pki/issue/{role}"), json!({"common_name": "a.example.test"}));
    save(cluster, "leaf.pem", &issued["certificate"]);
    issued["serial_number"].clone()
}

fn expect_crl(cluster: &Cluster, api: &Api, verdict: &str) {
    download(cluster, api, "pki/crl/pem", "ca.crl");
    download(cluster, api, "root/crl/pem", "root.crl");
    let check = "-crl_check_all -CRLfile ca.crl -CRLfile root.crl";
    openssl(cluster, &format!("{VERIFY} {check} leaf.pem"), &[verdict]);
}

/// A node signs a certificate that is not stored with its own connection to the device.
fn certificates_verify(cluster: &Cluster) {
    for node in &cluster.nodes {
        issue(cluster, &node.api, "unstored");
        expect_crl(cluster, &node.api, "leaf.pem: OK");
        expect_ocsp(cluster, &node.api, "leaf.pem", "good");
    }
    let api = cluster.follower();
    api.post("pki/revoke", json!({"serial_number": issue(cluster, &api, "stored")}));
    expect_revoked(cluster);
}

fn expect_revoked(cluster: &Cluster) {
    for node in &cluster.nodes {
        expect_crl(cluster, &node.api, "certificate revoked");
        expect_ocsp(cluster, &node.api, "leaf.pem", "revoked");
    }
}

fn survive_the_removal_of(token: &SoftHsm, cluster: &Cluster) {
    let api = cluster.follower();
    let serial = issue(cluster, &api, "stored");
    token.remove();
    expect_outage(cluster);
    api.post("pki/revoke", json!({"serial_number": serial}));
    // A rotation empties the nodes' caches, so they must have stored the CRL.
    api.get("pki/crl/rotate");
    for node in &cluster.nodes {
        expect_crl(cluster, &node.api, "leaf.pem: OK");
        let url = format!("{}/v1/pki/ocsp", node.api.address);
        openssl(cluster, &format!("ocsp -issuer ca.pem -cert leaf.pem -url {url}"), &["trylater"]);
    }
    cosign(cluster, VERIFY_BLOB);
    api.post("secret/data/app", json!({"data": {"key": "value"}}));
    api.post("root/intermediate/cross-sign", json!({"common_name": "On another device"}));
    token.insert();
    expect_recovery(cluster);
    expect_revoked(cluster);
}

const UNSTORED: &str = "pki/issue/unstored";

fn expect_outage(cluster: &Cluster) {
    for node in &cluster.nodes {
        let error =
            node.api.expect(503, "POST", UNSTORED, json!({"common_name": "a.example.test"}));
        assert!(text(&error["errors"][0]).contains("managed key \"pki\": "), "{error}");
    }
}

fn expect_recovery(cluster: &Cluster) {
    for node in &cluster.nodes {
        let request =
            || node.api.request("POST", UNSTORED, json!({"common_name": "a.example.test"}));
        wait_for("the token's return", || (request().0 == 200).then_some(()));
    }
}

fn a_backup_alone_signs_nothing(token: &SoftHsm, cluster: &Cluster) {
    let backup = cluster.directory().join("backup.snap");
    let snapshot =
        |action| run(cluster.cli(&["operator", "raft", "snapshot", action]).arg(&backup));
    snapshot("save");
    token.remove();
    snapshot("restore");
    cluster.nodes.iter().for_each(|node| drop(node.api.retrying(&[503]).get("pki/issuer/default")));
    expect_outage(cluster);
    token.insert();
    expect_recovery(cluster);
}

struct Sshd {
    port: u16,
    _service: Service,
}

impl Sshd {
    fn start(cluster: &Cluster) -> Self {
        download(cluster, &cluster.api(), "ssh/public_key", "trusted");
        for file in ["host", "id"] {
            run(cluster
                .command(program("ssh-keygen"))
                .args(["-t", "ed25519", "-N", "", "-f", file]));
        }
        let (port, directory) = (free_port(), cluster.directory());
        let config = format!(
            "ListenAddress 127.0.0.1:{port}\nHostKey {0}/host\nTrustedUserCAKeys {0}/trusted\n\
             AuthorizedKeysFile none\nAuthenticationMethods publickey\nPidFile none\n",
            directory.display()
        );
        save(cluster, "sshd_config", &config.into());
        // Only an sshd that runs as root needs this directory, and only root can create it.
        let _ = std::fs::create_dir_all("/run/sshd");
        let mut sshd = cluster.command(program("sshd"));
        sshd.args(["-D", "-e", "-f"]).arg(directory.join("sshd_config"));
        Self { port, _service: Service::start(&mut sshd, port, &directory.join("sshd.log")) }
    }

    fn accepts_a_certificate(&self, cluster: &Cluster) {
        let user = run(Command::new("id").arg("-un"));
        let request = json!({"public_key": read(cluster, "id.pub"), "valid_principals": user});
        save(
            cluster,
            "id-cert.pub",
            &post(&cluster.follower(), "ssh/sign/user", request)["signed_key"],
        );
        let line = format!(
            "-F none -i id -p {} -oBatchMode=yes -oStrictHostKeyChecking=no \
             -oUserKnownHostsFile=/dev/null {user}@127.0.0.1 echo accepted",
            self.port
        );
        let output = run(cluster.command(program("ssh")).args(line.split_whitespace()));
        assert!(output.ends_with("accepted"), "{output}");
    }
}

/// These flags and the empty trusted root keep cosign from contacting Sigstore's services.
const SIGN: &str = "sign-blob --yes --use-signing-config=false --tlog-upload=false";
const VERIFY_BLOB: &str = "verify-blob --insecure-ignore-tlog --trusted-root trusted.json";

fn cosign(cluster: &Cluster, arguments: &str) {
    let root = json!({"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1"});
    save(cluster, "trusted.json", &root.to_string().into());
    let (api, mut cosign) = (cluster.follower(), cluster.command(program("cosign")));
    cosign.env("VAULT_ADDR", &api.address).args(arguments.split_whitespace());
    run(cosign.args(["--key", "hashivault://release", "--bundle", "bundle", "ca.pem"]));
}
