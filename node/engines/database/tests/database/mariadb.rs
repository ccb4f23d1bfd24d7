use std::process::Command;

use base64::Engine as _;
use conclave_testkit::{Service, free_port, program, unprivileged, wait_for};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::certificates::Certificates;
use crate::mount::{intend, issue, put, refusal, restart, with};
use crate::scenarios::{self, ADMIN_PASSWORD, Database, configured};

const CREATE: &str = "CREATE USER '{{name}}'@'%' IDENTIFIED BY '{{password}}';";

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs mariadbd, openssl"]
async fn mariadb() {
    let server = Mariadb::start();
    scenarios::run_all(&server).await;
    a_partial_creation_or_revocation_is_completed(&server).await;
    a_partial_root_rotation_keeps_the_new_password(&server).await;
    a_partial_static_rotation_keeps_the_new_password(&server).await;
    revocation_ends_open_sessions(&server).await;
    usernames_fit_each_plugin(&server).await;
    tls_is_verified(&server).await;
    version_1_certificates_are_accepted(&server).await;
}

async fn a_partial_creation_or_revocation_is_completed(server: &Mariadb) {
    let mut mount = configured(server).await;
    let broken =
        "CREATE USER '{{name}}'@'127.%' IDENTIFIED BY '{{password}}'; NONSENSE {{password}}";
    put(&mut mount, "roles/app", json!({"creation_statements": broken})).await;
    let (user, creation) = intend(&mut mount, "app").await.unwrap();
    let message = creation.await.unwrap_err().message;
    assert!(message.contains("1064") && !message.contains(&user.password[..8]), "{message}");
    assert!(server.has_user(&user.name));
    mount.revoke(&user.lease).await.unwrap();
    assert!(!server.has_user(&user.name));

    // The grant is already gone, as after a crash between the two statements.
    let role = json!({
        "creation_statements": base64::engine::general_purpose::STANDARD.encode(CREATE),
        "revocation_statements": "REVOKE SELECT ON mysql.* FROM {{name}}; DROP USER {{name}}",
    });
    put(&mut mount, "roles/app", role).await;
    let user = issue(&mut mount, "app").await.unwrap();
    for _ in 0..2 {
        mount.revoke(&user.lease).await.unwrap();
        assert!(!server.has_user(&user.name));
    }

    put(&mut mount, "roles/app", json!({"revocation_statements": "DROP USER {{name}}@'x'"})).await;
    let user = issue(&mut mount, "app").await.unwrap();
    assert!(mount.revoke(&user.lease).await.unwrap_err().message.contains("1396"));
}

async fn a_partial_root_rotation_keeps_the_new_password(server: &Mariadb) {
    let mut mount = configured(server).await;
    let statements = "ALTER USER '{{username}}'@'%' IDENTIFIED BY '{{password}}'; NONSENSE";
    put(&mut mount, "config/orders", json!({"root_rotation_statements": statements})).await;
    put(&mut mount, "rotate-root/orders", json!({})).await;
    assert!(!server.accepts("admin", ADMIN_PASSWORD));
    restart(&mut mount);
    issue(&mut mount, "app").await.unwrap();
}

async fn a_partial_static_rotation_keeps_the_new_password(server: &Mariadb) {
    let mut mount = configured(server).await;
    server.set_user("partial", "initial");
    let role = json!({
        "db_name": "orders", "username": "partial", "rotation_period": "1h",
        "rotation_statements": "ALTER USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'; NONSENSE",
    });
    put(&mut mount, "static-roles/s", role).await;
    assert!(server.accepts("partial", &scenarios::static_password(&mut mount, "s").await));
}

async fn revocation_ends_open_sessions(server: &Mariadb) {
    let mut mount = configured(server).await;
    let user = issue(&mut mount, "app").await.unwrap();
    std::thread::scope(|scope| {
        let session = scope.spawn(|| server.query(&user.name, &user.password, "DO SLEEP(120)"));
        wait_for("a session", || server.sql("SHOW PROCESSLIST").find("SLEEP(120)"));
        let revoke = || tokio::runtime::Handle::current().block_on(mount.revoke(&user.lease));
        tokio::task::block_in_place(revoke).unwrap();
        session.join().unwrap().unwrap_err();
    });
}

async fn usernames_fit_each_plugin(server: &Mariadb) {
    let mut mount = configured(server).await;
    mount.mount.caller.display_name = "a-long-display-name".into();
    for (plugin, prefix, length) in [("", "v-a-long-dis-app-", 32), ("-rds", "v-app-", 16)] {
        let plugin = format!("mysql{plugin}-database-plugin");
        put(&mut mount, "config/orders", json!({"plugin_name": plugin})).await;
        let name = issue(&mut mount, "app").await.unwrap().name;
        assert!(name.starts_with(prefix) && name.len() == length, "{name}");
    }
}

async fn tls_is_verified(server: &Mariadb) {
    let mut mount = configured(server).await;
    let Certificates { ca, client, client_key, .. } = &server.certificates;
    let address = |query: &str| json!({"connection_url": format!("{}?{query}", server.url())});
    server.sql("ALTER USER admin REQUIRE SSL");
    refusal(&mut mount, "config/orders", address("tls=false")).await;
    refusal(&mut mount, "config/orders", address("tls=true")).await;
    put(&mut mount, "config/orders", address("tls=preferred")).await;
    put(&mut mount, "config/orders", address("tls=skip-verify")).await;
    refusal(&mut mount, "config/orders", json!({"tls_ca": Certificates::make().ca})).await;
    put(&mut mount, "config/orders", with(address(""), json!({"tls_ca": ca}))).await;
    refusal(&mut mount, "config/orders", json!({"tls_server_name": "other"})).await;
    server.sql("ALTER USER admin REQUIRE X509");
    refusal(&mut mount, "config/orders", json!({})).await;
    let identity = json!({"tls_certificate_key": format!("{client}{client_key}")});
    put(&mut mount, "config/orders", identity).await;
    issue(&mut mount, "app").await.unwrap();
}

async fn version_1_certificates_are_accepted(server: &Mariadb) {
    server.sql("ALTER USER admin REQUIRE NONE");
    let (mut mount, old) = (configured(server).await, Certificates::make_version_1());
    for (name, content) in old.files() {
        std::fs::write(server.directory.path().join(name), content).unwrap();
    }
    server.sql("FLUSH SSL; ALTER USER admin REQUIRE SSL");
    for mode in ["preferred", "skip-verify"] {
        let url = format!("{}?tls={mode}", server.url());
        put(&mut mount, "config/orders", json!({"connection_url": url})).await;
    }
    let message = refusal(&mut mount, "config/orders", json!({"tls_ca": old.ca})).await;
    assert!(message.contains("not valid for any names"), "{message}");
    server.sql("ALTER USER admin REQUIRE X509");
    let identity = format!("\u{feff}{}{}", old.client_key, old.client).replace('\n', "\r\n");
    let settings = json!({"tls_certificate_key": identity, "tls_skip_verify": true});
    put(&mut mount, "config/orders", settings).await;
    issue(&mut mount, "app").await.unwrap();
}

struct Mariadb {
    port: u16,
    certificates: Certificates,
    _service: Service,
    directory: TempDir,
}

impl Mariadb {
    /// The server's `sql_mode` is not the one that the engine's quoting assumes.
    fn start() -> Self {
        let (directory, certificates) = (tempfile::tempdir().unwrap(), Certificates::make());
        let (port, base) = (free_port(), directory.path().display().to_string());
        let users = "DELETE FROM mysql.global_priv WHERE user = '';\nFLUSH PRIVILEGES;\n";
        for (name, content) in certificates.files().into_iter().chain([("init.sql", users)]) {
            std::fs::write(directory.path().join(name), content).unwrap();
        }
        let common = format!(
            "--no-defaults --datadir={base}/data --innodb-log-file-size=4M \
             --innodb-buffer-pool-size=16M --innodb-flush-method=nosync"
        );
        let mut install = unprivileged(&program("mariadb-install-db"), directory.path());
        install.args(common.split(' ')).arg("--auth-root-authentication-method=normal");
        let installed = install.arg("--skip-test-db").output().unwrap();
        assert!(installed.status.success(), "{}", String::from_utf8_lossy(&installed.stderr));
        let options = format!(
            "{common} --bind-address=127.0.0.1 --port={port} --socket={base}/socket \
             --skip-name-resolve --init-file={base}/init.sql --ssl-ca={base}/ca.crt \
             --ssl-cert={base}/server.crt --ssl-key={base}/server.key \
             --sql-mode=NO_BACKSLASH_ESCAPES,STRICT_ALL_TABLES"
        );
        let mut command = unprivileged(&program("mariadbd"), directory.path());
        command.args(options.split(' '));
        let _service = Service::start(&mut command, port, &directory.path().join("log"));
        let server = Self { port, certificates, _service, directory };
        wait_for("MariaDB to accept queries", || server.query("root", "", "SELECT 1").ok());
        server
    }

    fn url(&self) -> String {
        format!("{{{{username}}}}:{{{{password}}}}@tcp(127.0.0.1:{})/", self.port)
    }

    fn sql(&self, sql: &str) -> String {
        self.query("root", "", sql).unwrap()
    }

    fn query(&self, user: &str, password: &str, sql: &str) -> Result<String, String> {
        let mut client = Command::new(program("mariadb"));
        client.args(["--no-defaults", "--default-character-set=utf8mb4", "-NBr", "-h127.0.0.1"]);
        client.args([format!("--port={}", self.port), format!("--user={user}")]);
        let output = client.env("MYSQL_PWD", password).args(["-e", sql]).output().unwrap();
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }
}

impl Database for Mariadb {
    fn address(&self) -> Value {
        json!({"plugin_name": "mysql-database-plugin", "connection_url": self.url()})
    }

    fn creation(&self) -> Value {
        json!(format!("{CREATE}GRANT SELECT ON *.* TO '{{{{name}}}}'@'%';"))
    }

    fn set_user(&self, name: &str, password: &str) {
        self.sql(&format!(
            "GRANT ALL ON *.* TO {name} IDENTIFIED BY '{password}' WITH GRANT OPTION"
        ));
    }

    fn has_user(&self, name: &str) -> bool {
        self.sql("SELECT user FROM mysql.user").lines().any(|user| user == name)
    }

    fn accepts(&self, name: &str, password: &str) -> bool {
        self.query(name, password, "SELECT 1").is_ok()
    }
}
