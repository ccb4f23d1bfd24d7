//! A kube-apiserver with its etcd, on loopback. No controller, scheduler or kubelet runs.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use conclave_testkit::{Service, program, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::{openssl, reserved_port, text};

pub(super) struct ApiServer {
    pub(super) port: u16,
    pub(super) url: String,
    pub(super) ca: String,
    agent: ureq::Agent,
    _services: [Service; 2],
    directory: TempDir,
}

impl ApiServer {
    /// The token of a cluster administrator.
    pub(super) const ADMIN: &str = "cluster-admin-token";

    pub(super) fn start() -> Self {
        let programs = ["etcd", "kube-apiserver"].map(program);
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
        openssl(root, &format!("{request} -subj /CN=ca -keyout ca.key -out ca.crt"));
        let leaf = "-CA ca.crt -CAkey ca.key -subj /CN=api -keyout api.key -out api.crt \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1";
        openssl(root, &format!("{request} {leaf}"));
        fs::write(root.join("tokens"), format!("{},admin,1,system:masters", Self::ADMIN)).unwrap();
        let start = |program: &PathBuf, port: u16, flags: String| {
            let mut command = Command::new(program);
            command.current_dir(root).env_clear().args(flags.split_whitespace());
            Service::start(&mut command, port, &root.join(format!("{port}.log")))
        };
        let port = reserved_port();
        let store = format!("http://127.0.0.1:{port}");
        let flags = format!(
            "--listen-client-urls={store} --advertise-client-urls={store}
             --listen-peer-urls=http://127.0.0.1:0"
        );
        let etcd = start(&programs[0], port, flags);
        let port = reserved_port();
        let url = format!("https://127.0.0.1:{port}");
        let flags = format!(
            "--etcd-servers={store} --secure-port={port} --bind-address=127.0.0.1
             --advertise-address=127.0.0.1 --endpoint-reconciler-type=none
             --service-cluster-ip-range=127.1.0.0/24
             --tls-cert-file=api.crt --tls-private-key-file=api.key
             --token-auth-file=tokens --authorization-mode=RBAC --service-account-issuer={url}
             --service-account-key-file=api.crt --service-account-signing-key-file=api.key
             --service-account-max-token-expiration=2h"
        );
        let _services = [start(&programs[1], port, flags), etcd];
        let ca = fs::read_to_string(root.join("ca.crt")).unwrap();
        let server = Self { port, url, agent: https_agent(&ca), ca, _services, directory };
        server.wait_for_status(Self::ADMIN, "/readyz", &[200]);
        server
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub(super) fn helm(&self) -> Command {
        let mut helm = Command::new(program("helm"));
        helm.env_clear().env("HOME", self.file("")).env("HELM_KUBEAPISERVER", &self.url);
        helm.env("HELM_KUBETOKEN", Self::ADMIN).env("HELM_KUBECAFILE", self.file("ca.crt"));
        helm
    }

    pub(super) fn create_account(&self, namespace: &str, name: &str) {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
        self.create(&path, json!({"metadata": {"name": name}}));
    }

    /// A new token, by default for the API server itself.
    pub(super) fn token(&self, namespace: &str, name: &str, audience: Option<&str>) -> String {
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}/token");
        let request = json!({"spec": {"audiences": audience.as_slice()}});
        text(&self.create(&path, request)["status"]["token"]).into()
    }

    /// Authorization follows changes with a delay.
    pub(super) fn wait_for_status(&self, token: &str, path: &str, statuses: &[u16]) {
        wait_for(&format!("{statuses:?} at {path}"), || {
            statuses.contains(&self.request(token, "GET", path, Value::Null).0).then_some(())
        });
    }

    #[track_caller]
    pub(super) fn get(&self, path: &str) -> Value {
        self.ok("GET", path, Value::Null)
    }

    #[track_caller]
    pub(super) fn create(&self, path: &str, object: Value) -> Value {
        self.ok("POST", path, object)
    }

    #[track_caller]
    pub(super) fn ok(&self, method: &str, path: &str, body: Value) -> Value {
        let (status, response) = self.request(Self::ADMIN, method, path, body);
        assert!((200..300).contains(&status), "{method} {path}: {status} {response}");
        response
    }

    pub(super) fn request(
        &self,
        token: &str,
        method: &str,
        path: &str,
        body: Value,
    ) -> (u16, Value) {
        let request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header("authorization", format!("Bearer {token}"))
            .header("content-type", "application/json")
            .body(if body.is_null() { String::new() } else { body.to_string() });
        match self.agent.run(request.unwrap()) {
            Ok(mut response) => {
                let body = response.body_mut().read_to_string().unwrap();
                (response.status().as_u16(), body.parse().unwrap_or_default())
            }
            Err(error) => (0, error.to_string().into()),
        }
    }
}

pub(super) fn https_agent(ca: &str) -> ureq::Agent {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let roots = RootCerts::new_with_certs(&[Certificate::from_pem(ca.as_bytes()).unwrap()]);
    let config = ureq::Agent::config_builder().proxy(None).http_status_as_error(false);
    config.tls_config(TlsConfig::builder().root_certs(roots).build()).build().into()
}
