//! Managed keys on a PKCS#11 token, whose library runs in a child process.

mod faults;
mod keys;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_testkit::{Api, Cluster, SoftHsm, run};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A node with one token. It has the libraries `softhsm`, and `faulty`, which wraps that.
struct Site {
    api: Api,
    cluster: Cluster,
    token: SoftHsm,
    directory: TempDir,
}

impl Site {
    fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (path, token) = (directory.path(), SoftHsm::create(directory.path()));
        let (source, library) = (path.join("faulty.c"), path.join("faulty.so"));
        fs::write(&source, include_str!("faulty.c")).unwrap();
        // C23, by the name that GCC before 14 also accepts.
        let flags = ["-std=c2x", "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", "-o"];
        run(Command::new("cc").args(flags).args([&library, &source]));
        let (softhsm, wrapped, conf) = (token.block(), SoftHsm::LIBRARY, token.config_file());
        let config = format!(
            r#"{softhsm}
            kms_library "pkcs11" {{
              name = "faulty" library = {library:?} allowed_namespaces = ["root", "team/*"]
              env {{ FAULT_DIRECTORY = {path:?} WRAPPED_LIBRARY = {wrapped:?} SOFTHSM2_CONF = {conf:?} }}
            }}
            kms_library "pkcs11" {{ name = "absent" library = "/nowhere/absent.so" }}"#
        );
        let variables = ["VENDOR_SETTING", "VAULT_HSM_PIN", "AWS_SECRET_ACCESS_KEY"];
        let cluster = Cluster::start_in(&variables.map(|name| (name, "marker")), 1, &[], &config);
        let api = cluster.api();
        api.post("sys/mounts/transit", json!({"type": "transit"}));
        Self { api, cluster, token, directory }
    }

    /// The fields of the key with this label, and `more`.
    fn fields(&self, label: &str, more: Value) -> Value {
        let mut fields = self.token.key_fields(label);
        fields["any_mount"] = json!(true);
        more.as_object().unwrap().iter().for_each(|(name, value)| fields[name] = value.clone());
        fields
    }

    /// Registers a key that works. Its label is its name.
    #[track_caller]
    fn register(&self, name: &str, more: Value) {
        let response = self.api.post(&path(name), self.fields(name, more));
        assert_eq!(response["warnings"], Value::Null, "{name}");
        self.test(name).unwrap();
    }

    #[track_caller]
    fn generate(&self, name: &str, library: &str) {
        self.register(
            name,
            json!({"library": library, "mechanism": "0x1041", "allow_generate_key": true}),
        );
    }

    /// Writes a key, and returns the error or the warning.
    fn complaint(&self, name: &str, fields: Value) -> String {
        let (_, body) = self.api.request("POST", &path(name), fields);
        body["errors"][0].as_str().or(body["warnings"][0].as_str()).unwrap_or_default().into()
    }

    fn test(&self, name: &str) -> Result<(), String> {
        match self.api.request("POST", &format!("{}/test/sign", path(name)), json!({})) {
            (200..300, _) => Ok(()),
            (status, body) => Err(format!("{status} {}", body["errors"][0].as_str().unwrap())),
        }
    }

    #[track_caller]
    fn fails(&self, name: &str, cause: &str) {
        let error = self.test(name).unwrap_err();
        assert!(error.contains(cause) && error.contains(name), "{error}");
    }

    /// Imports a new key pair, and returns the public key in PEM.
    fn import(&self, label: &str, id: &str, algorithm: &[&str]) -> String {
        let (file, openssl) = (self.file("key.pem"), || Command::new("openssl"));
        run(openssl().args(["genpkey", "-algorithm"]).args(algorithm).arg("-out").arg(&file));
        self.token.import(&file, label, id);
        run(openssl().args(["pkey", "-pubout", "-in"]).arg(&file))
    }

    fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn begin_fault(&self, name: &str) {
        fs::write(self.file(name), "").unwrap();
    }

    fn end_fault(&self, name: &str) {
        fs::remove_file(self.file(name)).unwrap();
    }

    /// What `faulty` has recorded since the last call.
    fn take_calls(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.file("calls")).unwrap();
        fs::write(self.file("calls"), "").unwrap();
        calls.lines().map(Into::into).collect()
    }
}

fn path(name: &str) -> String {
    format!("sys/managed-keys/pkcs11/{name}")
}

const P256: &[&str] = &["EC", "-pkeyopt", "ec_paramgen_curve:P-256"];
