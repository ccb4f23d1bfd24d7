//! The PKI engine with OpenSSL, Vault, pkilint, nginx, certbot and lego.

mod acme;
mod cluster;
mod devices;
pub(crate) mod dns;
mod lint;
mod openssl;
mod signing;

use conclave_e2e::{Api, Cluster};
use conclave_testkit::program;
use serde_json::{Value, json};

/// Sets up a root at `root/` and its intermediate at `pki/`, with the role `web`. Writes their
/// certificates to `root.pem` and `ca.pem`.
fn hierarchy(cluster: &Cluster) {
    let api = cluster.api();
    mount(&api, "root");
    mount(&api, "pki");
    let ca = |name| json!({"common_name": name, "key_type": "ec", "ttl": "3000d"});
    save(
        cluster,
        "root.pem",
        &post(&api, "root/root/generate/internal", ca("Root CA"))["certificate"],
    );
    let csr = post(&api, "pki/intermediate/generate/internal", ca("Issuing CA"))["csr"].take();
    let request = json!({
        "csr": csr, "ttl": "365d", "format": "pem_bundle",
        "permitted_dns_domains": "example.test", "permitted_ip_ranges": "127.0.0.0/8",
    });
    let signed = post(&api, "root/root/sign-intermediate", request);
    save(cluster, "ca.pem", &signed["certificate"]);
    api.post("pki/intermediate/set-signed", json!({"certificate": signed["certificate"]}));
    let role = json!({
        "allowed_domains": "example.test", "allow_subdomains": true, "key_type": "ec", "ttl": "72h",
    });
    api.post("pki/roles/web", role);
}

fn mount(api: &Api, path: &str) {
    let request = json!({"type": "pki", "config": {"max_lease_ttl": "3650d"}});
    api.post(&format!("sys/mounts/{path}"), request);
}

#[track_caller]
fn post(api: &Api, path: &str, body: Value) -> Value {
    api.post(path, body)["data"].take()
}

#[track_caller]
fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

fn save(cluster: &Cluster, file: &str, content: &Value) {
    std::fs::write(cluster.directory().join(file), text(content)).expect("the file is written");
}

fn read(cluster: &Cluster, file: &str) -> String {
    std::fs::read_to_string(cluster.directory().join(file)).expect(file)
}

/// Fetches `path` into a file, without a token.
fn download(cluster: &Cluster, api: &Api, path: &str, file: &str) {
    let response = api.with_token("").send_raw("GET", path, &[], b"").expect("a response");
    assert_eq!(response.status, 200, "{path}");
    std::fs::write(cluster.directory().join(file), response.body).expect("the file is written");
}

/// Runs `openssl`, checks that its output has every `expected` text, and returns the output.
#[track_caller]
fn openssl(cluster: &Cluster, arguments: &str, expected: &[&str]) -> String {
    let mut command = cluster.command(program("openssl"));
    let output = command.args(arguments.split_whitespace()).output().expect("openssl runs");
    let all = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success() || !expected.is_empty(), "openssl {arguments}:\n{all}");
    for text in expected {
        assert!(all.contains(text), "openssl {arguments} lacks {text:?}:\n{all}");
    }
    all
}

/// Queries a node's OCSP responder about a certificate of `pki/`.
#[track_caller]
fn expect_ocsp(cluster: &Cluster, api: &Api, file: &str, status: &str) {
    let url = format!("{}/v1/pki/ocsp", api.address);
    let arguments = format!("ocsp -CAfile ca.pem -issuer ca.pem -cert {file} -url {url}");
    let output =
        openssl(cluster, &arguments, &["Response verify OK", &format!("{file}: {status}")]);
    assert!(!output.contains("WARNING"), "{output}");
}

const VERIFY: &str = "verify -x509_strict -CAfile root.pem -untrusted ca.pem";
