//! Configurations, flags, variables, signals and listeners as operators of Vault use them.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use conclave_testkit::{Api, Node, Response, Signal, exchange, free_ports, program, wait_until};
use serde_json::{Value, json};

use crate::nodes::CONCLAVED;

/// A node in its own directory, which is started with the command lines of Vault's users.
struct Server {
    node: Node,
    _directory: tempfile::TempDir,
}

impl Server {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("seal.key"), "07".repeat(32)).unwrap();
        let mut node = Node::new(Path::new(CONCLAVED), directory.path(), "node").unwrap();
        node.config_file = directory.path().join("node.hcl");
        Self { node, _directory: directory }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.node.directory().join(name)
    }

    /// The `host:port` of the first listener.
    fn address(&self) -> &str {
        self.node.api.authority()
    }

    /// Writes `node.hcl`: file storage, the static seal, and one listener with these keys.
    fn configure(&self, listener: &str, rest: &str) {
        let text = format!(
            "listener \"tcp\" {{\n address = \"{}\"\n {listener}\n}}\n\
             storage \"file\" {{ path = \"data\" }}\nseal \"static\" {{ key_file = \"seal.key\" }}\n{rest}",
            self.address()
        );
        fs::write(self.path("node.hcl"), text).expect("writable");
    }

    fn run(&mut self, arguments: &str, variables: &[(&str, &str)]) {
        let mut command = Command::new(CONCLAVED);
        command.args(arguments.split(' ')).envs(variables.iter().copied());
        self.node.spawn(command.current_dir(self.node.directory())).unwrap();
    }

    /// Returns a root client.
    fn initialize(&mut self) -> Api {
        self.node.wait_for_log("conclaved is up");
        crate::nodes::init(&mut self.node);
        self.node.wait_until_active();
        self.node.api.clone()
    }

    /// The status of `sys/health`.
    fn health(&self) -> u16 {
        self.node.api.request("GET", "sys/health", Value::Null).0
    }
}

/// The bytes of a GET after which the server closes the connection.
fn last_request(api: &Api, path: &str) -> Vec<u8> {
    api.encode("GET", path, &[("connection", "close")], b"")
}

/// 0 if there was no response.
fn status_of(response: io::Result<Response>) -> u16 {
    response.map_or(0, |response| response.status)
}

#[test]
fn files_flags_and_variables_take_effect() {
    let mut server = Server::new();
    let manager = UnixDatagram::bind(server.path("notify")).unwrap();
    manager.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    let notified = || {
        let mut message = [0; 64];
        let length = manager.recv(&mut message).unwrap();
        String::from_utf8_lossy(&message[..length]).into_owned()
    };
    server.configure(
        "tls_disable = 1 http_idle_timeout = \"1h\"",
        r#"default_lease_ttl = "1h" max_lease_ttl = "2h" log_level = "error"
           outbound_allow = ["db.example.com"]
           user_lockout "userpass" { lockout_threshold = "2" }
           listener "unix" { address = "api.sock" socket_mode = "660" }"#,
    );
    let notify = server.path("notify").display().to_string();
    let variables = [("NOTIFY_SOCKET", &*notify), ("VAULT_API_ADDR", "http://vault.example:80")];
    server.run("server -config=node.hcl -log-level info -log-file=server.log", &variables);
    assert_eq!(notified(), "READY=1");
    let api = server.initialize();
    assert!(fs::read_to_string(server.path("server.log")).unwrap().contains("TLS is disabled"));
    let leader = api.ok("GET", "sys/leader", Value::Null);
    assert_eq!(leader["leader_address"], "http://vault.example:80");

    for (ttl, expected) in [("0", 3600), ("100h", 7200)] {
        let token =
            api.ok("PUT", "auth/token/create", json!({"policies": ["default"], "ttl": ttl}));
        assert_eq!(token["auth"]["lease_duration"], expected);
    }
    api.ok("PUT", "sys/auth/userpass", json!({"type": "userpass"}));
    api.ok("PUT", "auth/userpass/users/ada", json!({"password": "right"}));
    let login =
        |password| api.request("PUT", "auth/userpass/login/ada", json!({"password": password}));
    let succeeded = ["right", "wrong", "wrong", "right"].map(|password| login(password).0 == 200);
    assert_eq!(succeeded, [true, false, false, false]);

    let socket = server.path("api.sock");
    assert_eq!(fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o660);
    let request = last_request(&api.with_token(""), "sys/health");
    let health = exchange(UnixStream::connect(&socket).unwrap(), &request).unwrap().json();
    assert_eq!(health["version"], "1.21.0+conclave");
    assert_eq!(health["conclave_version"], env!("CARGO_PKG_VERSION"));

    api.ok("PUT", "sys/auth/jwt", json!({"type": "jwt"}));
    let keys = json!({"jwks_url": format!("{}/keys", api.address)});
    let (status, refusal) = api.request("PUT", "auth/jwt/config", keys);
    assert!(status == 400 && refusal.to_string().contains("outbound_allow"), "{refusal}");

    check_paths(&api);
    api.ok("PUT", "sys/audit/out", json!({"type": "file", "options": {"file_path": "stdout"}}));
    check_diagnostics(&server.node);
    server.node.wait_for_log(r#""path":"sys/host-info""#);

    let mut idle = api.connect().unwrap();
    idle.write_all(b"GET /v1/sys/init HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    api.ok("PUT", "sys/seal", Value::Null);
    idle.read_to_end(&mut Vec::new()).expect("sealing closes open connections");

    server.node.signal(Signal::HUP).unwrap();
    assert!(notified().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(notified(), "READY=1");
    server.node.signal(Signal::TERM).unwrap();
    assert_eq!(notified(), "STOPPING=1");
    assert!(server.node.wait_for_exit().unwrap().unwrap().success() && !socket.exists());
}

fn check_paths(api: &Api) {
    api.ok("PUT", "sys/mounts/kv", json!({"type": "kv"}));
    for name in ["CORP%5Csvc", "feature%252Fx", "a%2Fb"] {
        api.ok("PUT", &format!("kv/{name}"), json!({"k": "v"}));
    }
    assert_eq!(api.get("kv?list=true")["data"]["keys"], json!([r"CORP\svc", "a/", "feature%2Fx"]));
    let doubled = api.with_token("").send_raw("GET", "/v1//kv//a/b?x=1", &[], b"").unwrap();
    assert_eq!((doubled.status, doubled.header("location")), (307, Some("/v1/kv/a/b?x=1")));
}

fn check_log_streams_end_with_their_tokens(api: &Api) {
    let policy = r#"path "sys/monitor" { capabilities = ["read"] }"#;
    api.ok("PUT", "sys/policies/acl/logs", json!({"policy": policy}));
    let create = || api.post("auth/token/create", json!({"policies": ["logs", "default"]}));
    let [revoked, expired, kept] = [create(), create(), create()].map(|created| {
        let client = api.with_token(created["auth"]["client_token"].as_str().expect("a token"));
        let mut stream = client.connect().unwrap();
        stream.write_all(&last_request(&client, "sys/monitor")).expect("sent");
        let mut lines = BufReader::new(stream).lines().map(|line| line.expect("a line"));
        assert_eq!(lines.next().as_deref(), Some("HTTP/1.1 200 OK"));
        (client, lines)
    });
    revoked.0.post("auth/token/revoke-self", json!({}));
    expired.0.post("auth/token/renew-self", json!({"increment": "1s"}));
    for (_, mut lines) in [revoked, expired] {
        assert!(lines.any(|line| line == "0"), "the last chunk");
    }
    let ends = kept.1.filter(|line| line.contains("ended a log monitor"));
    assert_eq!(ends.take(2).count(), 2);
}

fn check_diagnostics(node: &Node) {
    let api = &node.api;
    check_log_streams_end_with_their_tokens(api);
    let anonymous = |path: &str| api.with_token("").request("GET", path, Value::Null);
    for path in ["monitor", "loggers", "host-info", "config/state/sanitized"] {
        assert_eq!(anonymous(&format!("sys/{path}")).0, 403, "{path}");
    }
    assert_eq!(anonymous("sys/replication/status").1["data"], json!({"mode": "disabled"}));
    let host = &api.get("sys/host-info")["data"];
    assert!(host["memory"]["total"].as_u64() > Some(0) && host["cpu"][0]["cpu"] == 0, "{host}");
    let config = &api.get("sys/config/state/sanitized")["data"];
    assert!(
        config["max_lease_ttl"] == 7200 && config["listeners"][1]["type"] == "unix",
        "{config}"
    );
    assert!(!config.to_string().contains("seal.key"));

    // A malformed request makes the gateway log at debug level.
    let provoke = || drop(exchange(api.connect().unwrap(), b"\x01 / HTTP/1.1\r\n\r\n"));
    let is_logged = || node.log().contains("DEBUG");
    assert_eq!(api.request("GET", "sys/monitor?log_level=loud", Value::Null).0, 400);
    for (format, expected) in [("standard", "[DEBUG] gateway: "), ("json", r#""@level":"debug""#)] {
        let mut stream = api.connect().unwrap();
        let path = format!("sys/monitor?log_level=debug&log_format={format}");
        stream.write_all(&last_request(api, &path)).expect("sent");
        let mut lines = BufReader::new(stream).lines().map(|line| line.expect("a line"));
        assert_eq!(lines.next().as_deref(), Some("HTTP/1.1 200 OK"));
        provoke();
        assert!(lines.any(|line| line.contains(expected)));
    }
    assert!(!is_logged(), "a monitor does not change the log level");
    api.ok("PUT", "sys/loggers/gateway", json!({"level": "debug"}));
    let levels = &api.get("sys/loggers")["data"];
    assert_eq!([&levels["gateway"], &levels["core"]], ["debug", "info"]);
    provoke();
    wait_until("a debug line", is_logged);
    assert_eq!(api.request("PUT", "sys/loggers/none", json!({"level": "debug"})).0, 400);
    api.ok("DELETE", "sys/loggers", Value::Null);
    assert_eq!(api.get("sys/loggers/gateway")["data"], json!({"gateway": "info"}));
}

#[test]
fn sighup_during_start_up_does_not_stop_the_node() {
    let mut server = Server::new();
    server.configure("tls_disable = true", "");
    // The node blocks on a pipe in place of its configuration until the signal has been sent.
    let pipe = server.path("pipe.hcl");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
    server.run("server --config pipe.hcl", &[]);
    let mut writer = File::options().write(true).open(&pipe).unwrap();
    server.node.signal(Signal::HUP).unwrap();
    fs::rename(server.path("node.hcl"), &pipe).unwrap();
    writer.write_all(&fs::read(&pipe).unwrap()).unwrap();
    drop(writer);
    server.node.wait_for_log("reloaded the log settings");
    assert_eq!(server.health(), 501);
}

#[test]
fn a_proxy_header_names_the_client_only_from_an_authorized_proxy() {
    let mut server = Server::new();
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_ports(2).unwrap()));
    let listener = |address: &str, behavior, proxy| {
        format!(
            "listener \"tcp\" {{ address = \"{address}\" tls_disable = true \
             proxy_protocol_behavior = \"{behavior}\" proxy_protocol_authorized_addrs = \"{proxy}\" }}\n"
        )
    };
    let others = listener(&addresses[0], "deny_unauthorized", "127.0.0.1")
        + &listener(&addresses[1], "allow_authorized", "192.0.2.0/24")
        + &listener(&addresses[2], "deny_unauthorized", "192.0.2.0/24");
    server.configure("tls_disable = true proxy_protocol_behavior = \"use_always\"", &others);
    server.run("server --config node.hcl", &[]);
    let api = server.initialize();
    api.ok("PUT", "auth/token/roles/far", json!({"token_bound_cidrs": ["10.0.0.0/8"]}));
    let token = api.ok("PUT", "auth/token/create/far", json!({"policies": ["default"]}));
    let token = token["auth"]["client_token"].as_str().unwrap();
    let lookup = last_request(&api.with_token(token), "auth/token/lookup-self");
    let v1 = &b"PROXY TCP4 10.0.0.1 127.0.0.1 1 2\r\n"[..];
    let v2 = &b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0a\0\0\x01\x7f\0\0\x01\0\x01\0\x02"[..];
    let [authorized, ignored, denied] = addresses.each_ref().map(String::as_str);
    for (address, expected) in
        [(server.address(), 200), (authorized, 200), (ignored, 403), (denied, 0)]
    {
        for header in [v1, v2] {
            let stream = TcpStream::connect(address).unwrap();
            assert_eq!(
                status_of(exchange(stream, &[header, &lookup].concat())),
                expected,
                "{address}"
            );
        }
    }
    assert_eq!(status_of(exchange(api.connect().unwrap(), &lookup)), 403);
}

#[test]
fn health_checks_and_configured_proxies_are_never_delayed() {
    let mut server = Server::new();
    let [proxied, metrics] = [(); 2].map(|()| format!("127.0.0.1:{}", free_ports(2).unwrap()));
    let others = format!(
        r#"listener "tcp" {{ address = "{proxied}" tls_disable = true
             x_forwarded_for_authorized_addrs = "127.0.0.1" }}
           listener "tcp" {{ address = "{metrics}" tls_disable = true
             telemetry {{ unauthenticated_metrics_access = true metrics_only = true }} }}"#
    );
    server.configure("tls_disable = true", &others);
    server.run("server --config node.hcl", &[]);
    server.node.wait_for_log("conclaved is up");
    let metrics = Api::new(&format!("http://{metrics}"), "", None);
    let was_delayed = || metrics.metrics().contains("connections_delayed");
    let burst = |address: &str, bytes: &[u8]| {
        for _ in 0..6 {
            let mut streams: Vec<_> =
                (0..100).map(|_| TcpStream::connect(address).unwrap()).collect();
            for stream in &mut streams {
                stream.write_all(bytes).unwrap();
                let _ = stream.shutdown(std::net::Shutdown::Write);
            }
            streams.iter_mut().for_each(|stream| drop(stream.read_to_end(&mut Vec::new())));
        }
    };
    assert_eq!(metrics.request("GET", "sys/health", Value::Null).0, 403);
    burst(server.address(), b"");
    burst(&proxied, b"\x01\r\n\r\n");
    assert!(!was_delayed());
    burst(server.address(), b"\x01\r\n\r\n");
    assert!(was_delayed(), "malformed connections from other addresses still count");
}

#[test]
fn idle_connections_do_not_keep_clients_out() {
    let mut server = Server::new();
    server.configure("tls_disable = true http_idle_timeout = \"1h\"", "");
    // With 256 file descriptors the listener holds 128 connections.
    let mut command = server.node.command_under(&["sh", "-c", r#"ulimit -n 256; exec "$@""#, "sh"]);
    server.node.spawn(&mut command).unwrap();
    server.node.wait_for_log("conclaved is up");
    let connect = || server.node.api.connect().unwrap();
    let idle = (0..300).map(|_| {
        let mut stream = connect();
        stream.write_all(b"GET /v1/sys/init HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        assert_ne!(stream.read(&mut [0; 512]).unwrap(), 0);
        stream
    });
    let _held: Vec<_> = idle.chain((0..300).map(|_| connect())).collect();
    assert_eq!(server.health(), 501);
}

#[test]
fn verification_names_a_backup_setting_that_cannot_work() {
    let directory = tempfile::tempdir().unwrap();
    for (key, value, is_valid) in [
        ("path_prefix", "a/b", true),
        ("path_prefix", "a/../b", false),
        ("path_prefix", "a//../b", false),
        ("aws_s3_kms_key", "a\nb", false),
        ("aws_s3_endpoint", "ftp://127.0.0.1:1", false),
        ("aws_s3_force_path_style", "false", false),
    ] {
        let mut block = json!({"interval": "1h", "storage_type": "aws-s3", "aws_s3_bucket": "b"});
        block["aws_s3_endpoint"] = "http://127.0.0.1:1".into();
        block[key] = value.into();
        let node = crate::nodes::prepare(directory.path(), key, &json!({"backup": {"a": block}}));
        let output = node.command().arg("--verify-only").output().unwrap();
        assert_eq!(output.status.success(), is_valid, "{output:?}");
        let message = String::from_utf8_lossy(&output.stderr);
        assert_eq!(message.contains(key), !is_valid, "{message}");
        assert!(!message.contains("Error parsing"), "{message}");
    }
}

#[test]
fn a_directory_of_vault_data_is_refused_by_name() {
    let mut server = Server::new();
    server.configure("tls_disable = true", "");
    fs::create_dir_all(server.path("data/core")).unwrap();
    fs::write(server.path("data/core/_keyring"), "").unwrap();
    server.run("server --config node.hcl", &[]);
    server.node.wait_for_log("data contains data of Vault or OpenBao");
    assert!(!server.node.wait_for_exit().unwrap().unwrap().success());
    assert_eq!(fs::read_dir(server.path("data")).unwrap().count(), 1);
}

#[test]
fn a_relaxed_development_server_enables_audit_files_anywhere() {
    let mut server = Server::new();
    let flags = "--nodes=1 --relaxed --plain-http --root-token=root";
    let port = server.address().rsplit_once(':').unwrap().1.to_owned();
    server.run(&format!("dev {flags} --data-dir=d --listen-base-port={port}"), &[]);
    server.node.wait_for_log("Root Token");
    let api = server.node.api.with_token("root");
    for (name, file) in [("a", server.path("audit.log")), ("b", "discard".into())] {
        let device = json!({"type": "file", "options": {"file_path": file}});
        api.ok("PUT", &format!("sys/audit/{name}"), device);
    }
    api.get("sys/mounts");
    let log = || fs::read_to_string(server.path("audit.log")).unwrap_or_default();
    wait_until("a record", || log().contains("sys/mounts"));
}

/// Runs `openssl` in `directory` with `input`, and returns its output.
fn openssl(directory: &Path, arguments: &str, input: &[u8]) -> String {
    fs::write(directory.join("input"), input).expect("writable");
    let mut command = Command::new(program("openssl"));
    command.args(arguments.split(' ')).current_dir(directory);
    let output = command.stdin(File::open(directory.join("input")).expect("written")).output();
    String::from_utf8_lossy(&output.expect("openssl runs").stdout).into_owned()
}

#[test]
#[ignore = "needs openssl"]
fn tls_settings_hold_with_a_version_1_certificate() {
    let mut server = Server::new();
    let directory = server.path("");
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    fs::write(server.path("client.ext"), "extendedKeyUsage=clientAuth").unwrap();
    for arguments in [
        &format!("req -x509 {key} -subj /CN=ca -keyout ca.key -out ca.crt"),
        &format!("req {key} -subj /CN=node -keyout node.key -out node.csr"),
        "x509 -req -in node.csr -CA ca.crt -CAkey ca.key -out node.crt",
        "x509 -req -in node.csr -CA ca.crt -CAkey ca.key -extfile client.ext -out client.crt",
    ] {
        openssl(&directory, arguments, b"");
    }
    server.configure(r#"tls_cert_file = "node.crt" tls_key_file = "ca.key""#, "");
    server.run("server --config node.hcl --verify-only", &[]);
    server.node.wait_for_log("the private key does not match the certificate");
    assert!(!server.node.wait_for_exit().unwrap().unwrap().success());
    server.configure(
        r#"tls_cert_file = "node.crt" tls_key_file = "node.key" tls_max_version = "tls12"
           tls_cipher_suites = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
           tls_require_and_verify_client_cert = true tls_client_ca_file = "ca.crt""#,
        "",
    );
    server.run("server --config node.hcl", &[]);
    server.node.wait_for_log("conclaved is up");
    let health = last_request(&server.node.api, "sys/health");
    let client = "-cert client.crt -key node.key";
    for (options, expected) in [
        (format!("{client} -tls1_2"), 501),
        (format!("{client} -tls1_3"), 0),
        (format!("{client} -cipher ECDHE-ECDSA-AES256-GCM-SHA384"), 0),
        ("-tls1_2".to_owned(), 0),
    ] {
        let arguments = format!("s_client -quiet -connect {} {options}", server.address());
        let output = openssl(&directory, &arguments, &health);
        assert_eq!(status_of(Response::read(&mut output.as_bytes())), expected, "{options}");
    }
    let plain = exchange(server.node.api.connect().unwrap(), &health).unwrap();
    assert!(plain.text().contains("HTTP request to an HTTPS server"), "{plain}");
}
