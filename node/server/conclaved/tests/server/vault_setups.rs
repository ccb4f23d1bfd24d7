//! Configurations, flags, variables, signals and listeners as operators of Vault use them.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use conclave_testkit::{free_port, program, wait_for};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

/// A `conclaved` in a directory of its own, killed on drop.
struct Server {
    child: Option<Child>,
    directory: tempfile::TempDir,
    port: u16,
    token: String,
}

impl Server {
    fn new() -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("seal.key"), "07".repeat(32)).expect("writable");
        Self { child: None, directory, port: free_port(), token: String::new() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Writes `node.hcl`: file storage, the static seal, and one listener with these keys.
    fn configure(&self, listener: &str, rest: &str) {
        let text = format!(
            "listener \"tcp\" {{\n address = \"127.0.0.1:{}\"\n {listener}\n}}\n\
             storage \"file\" {{ path = \"data\" }}\nseal \"static\" {{ key_file = \"seal.key\" }}\n{rest}",
            self.port
        );
        fs::write(self.path("node.hcl"), text).expect("writable");
    }

    fn run(&mut self, arguments: &str, variables: &[(&str, &str)]) {
        let log = File::create(self.path("output")).expect("writable");
        let child = Command::new(env!("CARGO_BIN_EXE_conclaved"))
            .args(arguments.split(' '))
            .envs(variables.iter().copied())
            .current_dir(self.directory.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a file"))
            .stderr(log)
            .spawn();
        self.child = Some(child.expect("conclaved starts"));
    }

    /// Waits until the output contains `text`.
    fn await_output(&mut self, text: &str) {
        wait_for(text, || {
            let status = self.child.as_mut()?.try_wait().expect("a child");
            let output = fs::read_to_string(self.path("output")).ok()?;
            assert!(status.is_none() || output.contains(text), "{status:?}\n{output}");
            output.contains(text).then_some(())
        });
    }

    fn initialize(&mut self) {
        self.await_output("conclaved is up");
        let keys = self.ok("PUT sys/init", &json!({"recovery_shares": 1, "recovery_threshold": 1}));
        self.token = keys["root_token"].as_str().expect("a token").to_owned();
        wait_for("a leader", || (self.call("GET sys/health", &Value::Null).0 == 200).then_some(()));
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(self.child.as_ref().expect("it runs")), signal).expect("sent");
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(("127.0.0.1", self.port)).expect("it listens");
        stream.set_read_timeout(Some(Duration::from_secs(120))).expect("a timeout");
        stream
    }

    fn call(&self, line: &str, body: &Value) -> (u16, Value) {
        parse(&exchange(self.connect(), &request(line, &self.token, body)))
    }

    fn ok(&self, line: &str, body: &Value) -> Value {
        let (status, response) = self.call(line, body);
        assert!(status < 300, "{line}: {status} {response}");
        response
    }

    fn data(&self, path: &str) -> Value {
        self.ok(&format!("GET {path}"), &Value::Null)["data"].take()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// `line` is a method and a path below `/v1/`.
fn request(line: &str, token: &str, body: &Value) -> Vec<u8> {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let (line, length) = (line.replacen(' ', " /v1/", 1), body.len());
    let head = format!("host: a\r\nconnection: close\r\nx-vault-token: {token}");
    format!("{line} HTTP/1.1\r\n{head}\r\ncontent-length: {length}\r\n\r\n{body}").into_bytes()
}

/// The response; empty if the server closed the connection instead.
fn exchange(mut stream: impl Read + Write, request: &[u8]) -> String {
    let mut response = String::new();
    let _ = stream.write_all(request).and_then(|()| stream.read_to_string(&mut response));
    response
}

fn parse(response: &str) -> (u16, Value) {
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    let status = head.get(9..12).and_then(|status| status.parse().ok()).unwrap_or_default();
    (status, serde_json::from_str(body).unwrap_or_default())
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
    server.run("server -config=node.hcl -log-level info -log-file=node.log", &variables);
    assert_eq!(notified(), "READY=1");
    server.initialize();
    assert!(fs::read_to_string(server.path("node.log")).unwrap().contains("TLS is disabled"));
    let leader = server.ok("GET sys/leader", &Value::Null);
    assert_eq!(leader["leader_address"], "http://vault.example:80");

    for (ttl, expected) in [("0", 3600), ("100h", 7200)] {
        let token =
            server.ok("PUT auth/token/create", &json!({"policies": ["default"], "ttl": ttl}));
        assert_eq!(token["auth"]["lease_duration"], expected);
    }
    server.ok("PUT sys/auth/userpass", &json!({"type": "userpass"}));
    server.ok("PUT auth/userpass/users/ada", &json!({"password": "right"}));
    let login =
        |password| server.call("PUT auth/userpass/login/ada", &json!({"password": password}));
    let succeeded = ["right", "wrong", "wrong", "right"].map(|password| login(password).0 == 200);
    assert_eq!(succeeded, [true, false, false, false]);

    let socket = server.path("api.sock");
    assert_eq!(fs::metadata(&socket).unwrap().permissions().mode() & 0o777, 0o660);
    let health = request("GET sys/health", "", &Value::Null);
    let (_, health) = parse(&exchange(UnixStream::connect(&socket).unwrap(), &health));
    assert_eq!(health["version"], "1.17.0+conclave");
    assert_eq!(health["conclave_version"], env!("CARGO_PKG_VERSION"));

    server.ok("PUT sys/auth/jwt", &json!({"type": "jwt"}));
    let keys = json!({"jwks_url": format!("http://127.0.0.1:{}/keys", server.port)});
    let (status, refusal) = server.call("PUT auth/jwt/config", &keys);
    assert!(status == 400 && refusal.to_string().contains("outbound_allow"), "{refusal}");

    check_paths(&server);
    server.ok("PUT sys/audit/out", &json!({"type": "file", "options": {"file_path": "stdout"}}));
    check_diagnostics(&server);
    server.await_output(r#""path":"sys/host-info""#);

    let mut idle = server.connect();
    idle.write_all(b"GET /v1/sys/init HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
    server.ok("PUT sys/seal", &Value::Null);
    idle.read_to_end(&mut Vec::new()).expect("sealing closes open connections");

    server.signal(Signal::HUP);
    assert!(notified().starts_with("RELOADING=1\nMONOTONIC_USEC="));
    assert_eq!(notified(), "READY=1");
    server.signal(Signal::TERM);
    assert_eq!(notified(), "STOPPING=1");
    assert!(server.child.as_mut().unwrap().wait().unwrap().success() && !socket.exists());
}

fn check_paths(server: &Server) {
    server.ok("PUT sys/mounts/kv", &json!({"type": "kv"}));
    for name in ["CORP%5Csvc", "feature%252Fx", "a%2Fb"] {
        server.ok(&format!("PUT kv/{name}"), &json!({"k": "v"}));
    }
    assert_eq!(server.data("kv?list=true")["keys"], json!([r"CORP\svc", "a/", "feature%2Fx"]));
    let doubled = exchange(server.connect(), &request("GET /kv//a/b?x=1", "", &Value::Null));
    assert_eq!(parse(&doubled).0, 307);
    assert!(doubled.contains("location: /v1/kv/a/b?x=1\r\n"), "{doubled}");
}

fn check_diagnostics(server: &Server) {
    let anonymous =
        |line: &str| parse(&exchange(server.connect(), &request(line, "", &Value::Null)));
    for path in ["monitor", "loggers", "host-info", "config/state/sanitized"] {
        assert_eq!(anonymous(&format!("GET sys/{path}")).0, 403, "{path}");
    }
    assert_eq!(anonymous("GET sys/replication/status").1["data"], json!({"mode": "disabled"}));
    let host = server.data("sys/host-info");
    assert!(host["memory"]["total"].as_u64() > Some(0) && host["cpu"][0]["cpu"] == 0, "{host}");
    let config = server.data("sys/config/state/sanitized");
    assert!(
        config["max_lease_ttl"] == 7200 && config["listeners"][1]["type"] == "unix",
        "{config}"
    );
    assert!(!config.to_string().contains("seal.key"));

    // A malformed request makes the gateway log at debug level.
    let provoke = || exchange(server.connect(), b"\x01 / HTTP/1.1\r\n\r\n");
    let is_logged =
        || fs::read_to_string(server.path("output")).is_ok_and(|log| log.contains("DEBUG"));
    assert_eq!(server.call("GET sys/monitor?log_level=loud", &Value::Null).0, 400);
    for (format, expected) in [("standard", "[DEBUG] gateway: "), ("json", r#""@level":"debug""#)] {
        let mut stream = server.connect();
        let line = format!("GET sys/monitor?log_level=debug&log_format={format}");
        stream.write_all(&request(&line, &server.token, &Value::Null)).expect("sent");
        let mut lines = BufReader::new(stream).lines().map(|line| line.expect("a line"));
        assert_eq!(lines.next().as_deref(), Some("HTTP/1.1 200 OK"));
        provoke();
        assert!(lines.any(|line| line.contains(expected)));
    }
    assert!(!is_logged(), "a monitor's level is its own");
    server.ok("PUT sys/loggers/gateway", &json!({"level": "debug"}));
    let levels = server.data("sys/loggers");
    assert_eq!([&levels["gateway"], &levels["core"]], ["debug", "info"]);
    provoke();
    wait_for("a debug line", || is_logged().then_some(()));
    assert_eq!(server.call("PUT sys/loggers/none", &json!({"level": "debug"})).0, 400);
    server.ok("DELETE sys/loggers", &Value::Null);
    assert_eq!(server.data("sys/loggers/gateway"), json!({"gateway": "info"}));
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
    server.signal(Signal::HUP);
    fs::rename(server.path("node.hcl"), &pipe).unwrap();
    writer.write_all(&fs::read(&pipe).unwrap()).unwrap();
    drop(writer);
    server.await_output("reloaded the log settings");
    assert_eq!(server.call("GET sys/health", &Value::Null).0, 501);
}

#[test]
fn a_proxy_header_names_the_client_only_from_an_authorized_proxy() {
    let mut server = Server::new();
    let ports = [free_port(), free_port(), free_port()];
    let listener = |port, behavior, proxy| {
        format!(
            "listener \"tcp\" {{ address = \"127.0.0.1:{port}\" tls_disable = true \
             proxy_protocol_behavior = \"{behavior}\" proxy_protocol_authorized_addrs = \"{proxy}\" }}\n"
        )
    };
    let others = listener(ports[0], "deny_unauthorized", "127.0.0.1")
        + &listener(ports[1], "allow_authorized", "192.0.2.0/24")
        + &listener(ports[2], "deny_unauthorized", "192.0.2.0/24");
    server.configure("tls_disable = true proxy_protocol_behavior = \"use_always\"", &others);
    server.run("server --config node.hcl", &[]);
    server.initialize();
    server.ok("PUT auth/token/roles/far", &json!({"token_bound_cidrs": ["10.0.0.0/8"]}));
    let token = server.ok("PUT auth/token/create/far", &json!({"policies": ["default"]}));
    let token = token["auth"]["client_token"].as_str().unwrap();
    let lookup = request("GET auth/token/lookup-self", token, &Value::Null);
    let v1 = &b"PROXY TCP4 10.0.0.1 127.0.0.1 1 2\r\n"[..];
    let v2 = &b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0a\0\0\x01\x7f\0\0\x01\0\x01\0\x02"[..];
    for (port, expected) in [(server.port, 200), (ports[0], 200), (ports[1], 403), (ports[2], 0)] {
        for header in [v1, v2] {
            let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
            assert_eq!(parse(&exchange(stream, &[header, &lookup].concat())).0, expected, "{port}");
        }
    }
    assert_eq!(parse(&exchange(server.connect(), &lookup)).0, 403);
}

#[test]
fn health_checks_and_configured_proxies_are_never_delayed() {
    let mut server = Server::new();
    let (proxied, metrics) = (free_port(), free_port());
    let others = format!(
        r#"listener "tcp" {{ address = "127.0.0.1:{proxied}" tls_disable = true
             x_forwarded_for_authorized_addrs = "127.0.0.1" }}
           listener "tcp" {{ address = "127.0.0.1:{metrics}" tls_disable = true
             telemetry {{ unauthenticated_metrics_access = true metrics_only = true }} }}"#
    );
    server.configure("tls_disable = true", &others);
    server.run("server --config node.hcl", &[]);
    server.await_output("conclaved is up");
    let connect = |port| TcpStream::connect(("127.0.0.1", port)).unwrap();
    let get = |line| exchange(connect(metrics), &request(line, "", &Value::Null));
    let was_delayed = || get("GET sys/metrics?format=prometheus").contains("connections_delayed");
    let burst = |port, bytes: &[u8]| {
        for _ in 0..6 {
            let mut streams: Vec<_> = (0..100).map(|_| connect(port)).collect();
            for stream in &mut streams {
                stream.write_all(bytes).unwrap();
                let _ = stream.shutdown(std::net::Shutdown::Write);
            }
            streams.iter_mut().for_each(|stream| drop(stream.read_to_end(&mut Vec::new())));
        }
    };
    assert_eq!(parse(&get("GET sys/health")).0, 403);
    burst(server.port, b"");
    burst(proxied, b"\x01\r\n\r\n");
    assert!(!was_delayed());
    burst(server.port, b"\x01\r\n\r\n");
    assert!(was_delayed(), "malformed connections from other addresses still count");
}

#[test]
fn idle_connections_do_not_keep_clients_out() {
    let mut server = Server::new();
    server.configure("tls_disable = true http_idle_timeout = \"1h\"", "");
    // With 256 file descriptors the listener holds 128 connections.
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 256; exec \"$0\" server --config node.hcl 2>output"]);
    command.arg(env!("CARGO_BIN_EXE_conclaved")).current_dir(server.directory.path());
    server.child = Some(command.spawn().unwrap());
    server.await_output("conclaved is up");
    let idle = (0..300).map(|_| {
        let mut stream = server.connect();
        stream.write_all(b"GET /v1/sys/init HTTP/1.1\r\nhost: a\r\n\r\n").unwrap();
        assert_ne!(stream.read(&mut [0; 512]).unwrap(), 0);
        stream
    });
    let _held: Vec<_> = idle.chain((0..300).map(|_| server.connect())).collect();
    assert_eq!(server.call("GET sys/health", &Value::Null).0, 501);
}

#[test]
fn a_directory_of_vault_data_is_refused_by_name() {
    let mut server = Server::new();
    server.configure("tls_disable = true", "");
    fs::create_dir_all(server.path("data/core")).unwrap();
    fs::write(server.path("data/core/_keyring"), "").unwrap();
    server.run("server --config node.hcl", &[]);
    server.await_output("data contains data of Vault or OpenBao");
    assert_eq!(fs::read_dir(server.path("data")).unwrap().count(), 1);
}

#[test]
fn a_relaxed_development_server_enables_audit_files_anywhere() {
    let mut server = Server::new();
    let flags = "--nodes=1 --relaxed --plain-http --root-token=root";
    server.run(&format!("dev {flags} --data-dir=d --listen-base-port={}", server.port), &[]);
    server.await_output("Root Token");
    server.token = "root".to_owned();
    for (name, file) in [("a", server.path("audit.log")), ("b", "discard".into())] {
        let device = json!({"type": "file", "options": {"file_path": file}});
        server.ok(&format!("PUT sys/audit/{name}"), &device);
    }
    server.data("sys/mounts");
    let logged = || fs::read_to_string(server.path("audit.log")).ok();
    wait_for("a record", || logged().filter(|log| log.contains("sys/mounts")));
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
    server.await_output("the private key does not match the certificate");
    server.configure(
        r#"tls_cert_file = "node.crt" tls_key_file = "node.key" tls_max_version = "tls12"
           tls_cipher_suites = "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
           tls_require_and_verify_client_cert = true tls_client_ca_file = "ca.crt""#,
        "",
    );
    server.run("server --config node.hcl", &[]);
    server.await_output("conclaved is up");
    let health = request("GET sys/health", "", &Value::Null);
    let client = "-cert client.crt -key node.key";
    for (options, expected) in [
        (format!("{client} -tls1_2"), 501),
        (format!("{client} -tls1_3"), 0),
        (format!("{client} -cipher ECDHE-ECDSA-AES256-GCM-SHA384"), 0),
        ("-tls1_2".to_owned(), 0),
    ] {
        let arguments = format!("s_client -quiet -connect 127.0.0.1:{} {options}", server.port);
        assert_eq!(parse(&openssl(&directory, &arguments, &health)).0, expected, "{options}");
    }
    assert!(exchange(server.connect(), &health).contains("HTTP request to an HTTPS server"));
}
