//! A mount with a root CA, and CSRs for it.

use std::time::Duration;

use conclave_mount::testing::{Harness, block_on};
use conclave_mount::{ErrorCode, Operation, Raw, Router};
use conclave_x509::{
    AltNames, Certificate, CertificateRequest, Crl, KeyType, Name, PrivateKey, Signer,
};
use conclave_x509::{ocsp, oid, pem};
use serde_json::{Value, json};

pub(crate) const HOUR: u64 = 3600;
pub(crate) const DAY: u64 = 24 * HOUR;

pub(crate) struct Pki(pub(crate) Harness<Router>);

impl Pki {
    pub(crate) fn empty() -> Self {
        let mut harness = Harness::new(conclave_pki::engine());
        harness.mount.view.max_lease_ttl_ms = 3650 * DAY * 1000;
        harness.lose_races = true;
        Self(harness)
    }

    /// With the issuer `root`, valid for a year, and the role `any`.
    pub(crate) fn new() -> Self {
        let mut pki = Self::empty();
        pki.root("root", json!({}));
        pki.role("any", json!({"allow_any_name": true}));
        pki
    }

    pub(crate) fn root(&mut self, name: &str, fields: Value) -> Value {
        let base =
            json!({"common_name": name, "issuer_name": name, "key_type": "ec", "ttl": "365d"});
        self.post("root/generate/exported", merged(base, fields))
    }

    pub(crate) fn role(&mut self, name: &str, fields: Value) {
        self.post(&format!("roles/{name}"), merged(json!({"key_type": "ec", "ttl": "1h"}), fields));
    }

    pub(crate) fn issue(&mut self, ttl: &str) -> Certificate {
        certificate(&self.post("issue/any", json!({"common_name": "a.test", "ttl": ttl})))
    }

    pub(crate) fn revoke(&mut self, certificate: &Certificate) -> Value {
        self.post("revoke", json!({"serial_number": certificate.serial.to_string()}))
    }

    #[track_caller]
    pub(crate) fn call(&mut self, operation: Operation, path: &str, body: Value) -> Value {
        block_on(self.0.call(operation, path, &body)).expect(path)
    }

    #[track_caller]
    pub(crate) fn post(&mut self, path: &str, body: Value) -> Value {
        self.call(Operation::Write, path, body)
    }

    #[track_caller]
    pub(crate) fn get(&mut self, path: &str) -> Value {
        self.call(Operation::Read, path, Value::Null)
    }

    pub(crate) fn raw(&mut self, operation: Operation, path: &str, body: &[u8]) -> Raw {
        block_on(self.0.raw(operation, path, body)).expect(path)
    }

    /// Expects a 400 that mentions `cause` and stores nothing.
    #[track_caller]
    pub(crate) fn rejects(&mut self, path: &str, body: Value, cause: &str) {
        let before = self.0.mount.rows.rows.clone();
        let error = block_on(self.0.write(path, &body)).expect_err(&format!("{path} {body}"));
        assert_eq!(error.code, ErrorCode::InvalidRequest, "{body}: {error:?}");
        assert!(error.message.contains(cause), "{body}: {error}");
        assert!(before == self.0.mount.rows.rows);
    }

    /// Expects a success, and returns its warnings.
    #[track_caller]
    pub(crate) fn warnings(&mut self, path: &str, body: Value) -> String {
        block_on(self.0.respond(Operation::Write, path, &body)).expect(path).warnings.join("\n")
    }

    /// Expects a success with a warning that mentions `cause`.
    #[track_caller]
    pub(crate) fn warns(&mut self, path: &str, body: Value, cause: &str) {
        let warnings = self.warnings(path, body);
        assert!(warnings.contains(cause), "{path} lacks {cause:?}: {warnings}");
    }

    pub(crate) fn now(&self) -> u64 {
        self.0.mount.now_ms / 1000
    }

    pub(crate) fn advance(&mut self, seconds: u64) {
        let errors = block_on(self.0.advance(Duration::from_secs(seconds)));
        assert!(errors.is_empty(), "{errors:?}");
    }

    pub(crate) fn tidy(&mut self, options: Value) -> Value {
        self.post("tidy", options);
        self.advance(0);
        self.get("tidy-status")
    }

    pub(crate) fn rows(&self, prefix: &str) -> usize {
        self.0.mount.rows.rows.keys().filter(|row| row.starts_with(prefix)).count()
    }

    pub(crate) fn crl(&mut self, path: &str) -> Crl {
        Crl::parse(&self.raw(Operation::Read, path, b"").body).expect("a CRL")
    }

    /// Asks about a certificate of the default issuer.
    pub(crate) fn ocsp(&mut self, leaf: &Certificate) -> ocsp::Status {
        let issuer = certificate(&self.get("cert/ca"));
        let request = ocsp::request(leaf, &issuer).expect("a request");
        let response = self.raw(Operation::Write, "ocsp", &request).body;
        ocsp::verify(&response, leaf, &issuer, &[], self.now()).expect("a valid response").status
    }
}

pub(crate) fn merged(mut base: Value, fields: Value) -> Value {
    for (name, value) in fields.as_object().expect("an object") {
        base[name] = value.clone();
    }
    base
}

#[track_caller]
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

pub(crate) fn certificate(response: &Value) -> Certificate {
    Certificate::from_pem(text(&response["certificate"])).expect("a certificate")
}

pub(crate) fn lists(crl: &Crl, certificate: &Certificate) -> bool {
    crl.entries.iter().any(|entry| entry.serial == certificate.serial)
}

pub(crate) fn new_key() -> PrivateKey {
    PrivateKey::generate(KeyType::P256).expect("a key")
}

/// A DER CSR with the names that these request fields specify.
pub(crate) fn csr_der(key: &PrivateKey, fields: &Value) -> Vec<u8> {
    let list = |field: &str| -> Vec<String> {
        fields[field].as_str().iter().flat_map(|all| all.split(',')).map(Into::into).collect()
    };
    let (emails, dns) = list("alt_names").into_iter().partition(|name| name.contains('@'));
    let other = |text: &String| {
        let (id, value) = text.split_once(";UTF8:").expect("an other name");
        (id.parse().expect("an OID"), value.to_owned())
    };
    let ips = list("ip_sans").iter().map(|ip| ip.parse().expect("an address")).collect();
    let others = list("other_sans").iter().map(other).collect();
    let alt = AltNames { dns, emails, ips, uris: list("uri_sans"), others, unsupported: 0 };
    let (common_name, serial) = (list("common_name"), list("serial_number"));
    let name = Name::new([(oid::COMMON_NAME, &*common_name), (oid::SERIAL_NUMBER, &*serial)]);
    let name = &name.expect("a name");
    let extensions = Vec::from_iter(alt.to_extension(name).expect("ASCII names"));
    let signer = Signer { name, key, algorithm: key.key_type().algorithm() };
    CertificateRequest::create(&signer, extensions).expect("a CSR")
}

pub(crate) fn csr(fields: &Value) -> String {
    pem::encode("CERTIFICATE REQUEST", &csr_der(&new_key(), fields))
}
