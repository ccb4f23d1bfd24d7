//! A Redis or Valkey server that also listens with TLS.

use std::process::Command;

use conclave_testkit::{Service, free_port, program};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::certificates::Certificates;
use crate::mount::{issue, put, refusal, with};
use crate::scenarios::{self, Database};

pub(crate) struct Redis {
    plugin: String,
    port: u16,
    tls_port: u16,
    certificates: Certificates,
    _service: Service,
    directory: TempDir,
}

impl Redis {
    /// `name` is `redis` or `valkey`.
    pub(crate) fn start(name: &str) -> Self {
        let (directory, certificates) = (tempfile::tempdir().unwrap(), Certificates::make());
        let (port, tls_port) = (free_port(), free_port());
        let settings = format!(
            "bind 127.0.0.1\nport {port}\ntls-port {tls_port}\ntls-cert-file server.crt\n\
             tls-key-file server.key\ntls-ca-cert-file ca.crt\nsave \"\"\naclfile users.acl\n"
        );
        let users = "user default on >superuser ~* +@all\n";
        let files = [("server.conf", &*settings), ("users.acl", users)];
        for (name, content) in files.into_iter().chain(certificates.files()) {
            std::fs::write(directory.path().join(name), content).unwrap();
        }
        let mut command = Command::new(program(&format!("{name}-server")));
        command.current_dir(&directory).arg("server.conf");
        let _service = Service::start(&mut command, port, &directory.path().join("log"));
        let plugin = format!("{name}-database-plugin");
        Self { plugin, port, tls_port, certificates, _service, directory }
    }

    /// Checks what is particular to this kind of database.
    pub(crate) async fn check_rules_tls_and_persistence(&self) {
        let mut mount = scenarios::configured(self).await;
        put(&mut mount, "roles/reader", json!({"db_name": "orders"})).await;
        let user = issue(&mut mount, "reader").await.unwrap();
        assert!(user.name.starts_with("V_T") && user.name.contains("_READER_"), "{}", user.name);
        assert!(self.send(&user.name, &user.password, &["GET", "k"]).is_ok());
        assert!(self.send(&user.name, &user.password, &["SET", "k", "v"]).is_err());
        put(&mut mount, "roles/reader", json!({"creation_statements": "+@read"})).await;
        assert!(issue(&mut mount, "reader").await.err().unwrap().message.contains("JSON array"));

        let Certificates { ca, client, client_key, .. } = &self.certificates;
        let tls = json!({"port": self.tls_port, "tls": "true", "tls_cert": client, "tls_key": client_key});
        let message = refusal(&mut mount, "config/orders", tls.clone()).await;
        assert!(message.contains("certificate"), "{message}");
        let settings = json!({"ca_cert": ca, "persistence_mode": "ACLFILE"});
        put(&mut mount, "config/orders", with(tls, settings)).await;
        let user = issue(&mut mount, "app").await.unwrap();
        let saved = std::fs::read_to_string(self.directory.path().join("users.acl")).unwrap();
        assert!(saved.contains(&user.name));

        let old = Certificates::make_version_1();
        for (name, content) in old.files() {
            std::fs::write(self.directory.path().join(format!("old-{name}")), content).unwrap();
        }
        let reload = "CONFIG SET tls-cert-file old-server.crt tls-key-file old-server.key \
                      tls-ca-cert-file old-ca.crt";
        self.send("default", "superuser", &Vec::from_iter(reload.split(' '))).unwrap();
        let settings =
            json!({"tls_cert": old.client, "tls_key": old.client_key, "insecure_tls": true});
        put(&mut mount, "config/orders", settings).await;
    }

    fn send(&self, name: &str, password: &str, line: &[&str]) -> redis::RedisResult<redis::Value> {
        let mut connection = redis::Client::open(("127.0.0.1", self.port))?.get_connection()?;
        redis::cmd("AUTH").arg(name).arg(password).exec(&mut connection)?;
        redis::Cmd::new().arg(line).query(&mut connection)
    }
}

impl Database for Redis {
    fn address(&self) -> Value {
        json!({"plugin_name": self.plugin, "host": "127.0.0.1", "port": self.port.to_string()})
    }

    fn creation(&self) -> Value {
        json!(r#"["~app:*", "+@all"]"#)
    }

    fn set_user(&self, name: &str, password: &str) {
        let line = ["ACL", "SETUSER", name, "reset", "on", &format!(">{password}"), "+acl"];
        self.send("default", "superuser", &line).unwrap();
    }

    fn has_user(&self, name: &str) -> bool {
        self.send("default", "superuser", &["ACL", "GETUSER", name]).unwrap() != redis::Value::Nil
    }

    fn accepts(&self, name: &str, password: &str) -> bool {
        self.send(name, password, &["ACL", "WHOAMI"]).is_ok()
    }
}
