//! The command and the SDK behind real proxies.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_sdk::{Client, Config, ConnectOptions, ErrorCode, Operation, Token};
use conclave_testkit::{Service, free_port, program};
use serde_json::json;

use super::{Dev, SESSION};

/// nginx in front of a node, with its default of HTTP/1.0 towards the node.
struct Nginx {
    _service: Service,
    plain: String,
    /// HTTP/1.1 only, with a certificate from `ca.crt`.
    tls: String,
    /// Also HTTP/2, with the self-signed `self.crt`.
    http2: String,
}

impl Nginx {
    fn start(dev: &Dev) -> Self {
        let openssl = program("openssl");
        let new = format!(
            "{} req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256",
            openssl.display()
        );
        let name = "-subj /CN=node -addext subjectAltName=IP:127.0.0.1";
        dev.expect(&[
            &format!("{new} {name} -keyout self.key -out self.crt"),
            &format!("{new} -subj /CN=ca -keyout ca.key -out ca.crt"),
            &format!(
                "{new} {name} -addext basicConstraints=CA:false -CA ca.crt -CAkey ca.key \
                 -keyout signed.key -out signed.crt"
            ),
        ]);
        let ([plain, tls, http2], node) = ([(); 3].map(|()| free_port()), &dev.address);
        let routes = format!(
            "location / {{ proxy_pass {node}; }} location /secrets/ {{ proxy_pass {node}/; }} \
             location /torn/ {{ try_files /torn.snap =404; root .; }} \
             location /gone/ {{ return 404; }} location /v1/sys/audit {{ deny all; }}"
        );
        let config = format!(
            "daemon off; master_process off; pid nginx.pid; events {{}} http {{
               access_log off; client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t;
               uwsgi_temp_path t; scgi_temp_path t;
               server {{ listen 127.0.0.1:{plain}; listen 127.0.0.1:{tls} ssl; {routes}
                 listen unix:nginx.sock;
                 ssl_certificate signed.crt; ssl_certificate_key signed.key; }}
               server {{ listen 127.0.0.1:{http2} ssl http2; {routes}
                 ssl_certificate self.crt; ssl_certificate_key self.key; }}
             }}"
        );
        let folder = dev.folder.path();
        fs::write(folder.join("nginx.conf"), config).expect("written");
        let mut command = Command::new(program("nginx"));
        command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(folder).current_dir(folder);
        Self {
            _service: Service::start(&mut command, http2, &folder.join("nginx.log")),
            plain: format!("http://127.0.0.1:{plain}"),
            tls: format!("https://127.0.0.1:{tls}"),
            http2: format!("https://127.0.0.1:{http2}"),
        }
    }
}

#[test]
#[ignore = "needs nginx, openssl"]
fn every_command_works_through_nginx_below_a_path_prefix() {
    let mut dev = Dev::start("-dev-ha");
    let nginx = Nginx::start(&dev);
    dev.address = format!("{}/secrets", nginx.plain);
    dev.expect(&SESSION.split("\n$ ").skip(1).collect::<Vec<_>>());
}

#[test]
#[ignore = "needs nginx, openssl"]
fn a_node_is_initialized_and_joined_through_nginx() {
    let (mut first, mut second) = (Dev::start_alone("node-1"), Dev::start_alone("node-2"));
    let (nginx, leader) = ([&first, &second].map(Nginx::start), first.address.clone());
    (first.address, second.address) = (nginx[0].plain.clone(), nginx[1].plain.clone());
    first.expect(&["vault operator init -n 1 -t 1 | sed -n 's/^Unseal Key 1: //p' > share"]);
    let share = fs::read_to_string(first.folder.path().join("share")).expect("written");
    first.wait_for("vault status\nactive\nnode-1");
    let join = format!("vault operator raft join {leader}\nJoined    true");
    second.expect(&[&join, &format!("vault operator unseal {}", share.trim())]);
    second.wait_for("vault status\nstandby\nnode-2");
    second.expect(&[&join]);
}

#[test]
#[ignore = "needs nginx, openssl, tinyproxy"]
fn each_kind_of_proxy_is_passed_and_each_failure_names_its_cause() {
    let dev = Dev::start("");
    let nginx = Nginx::start(&dev);
    let Nginx { plain, tls, http2, .. } = &nginx;
    let (port, folder) = (free_port(), dev.folder.path());
    let config = format!("Port {port}\nListen 127.0.0.1\nTimeout 60\nBasicAuth ada pw\n");
    fs::write(folder.join("tinyproxy.conf"), config).expect("written");
    let mut command = Command::new(program("tinyproxy"));
    command.args(["-d", "-c"]).arg(folder.join("tinyproxy.conf"));
    let _forward = Service::start(&mut command, port, &folder.join("tinyproxy.log"));
    let (proxy, stranger) =
        (format!("http://ada:pw@127.0.0.1:{port}"), format!("127.0.0.1:{port}"));
    // The switch to HTTP/1.1 must not use up an attempt, nor repeat a write.
    let rotate = "VAULT_MAX_RETRIES=0 vault operator rotate";
    let list = "VAULT_MAX_RETRIES=0 vault secrets list";
    dev.expect(&[
        &format!("{rotate} -address={plain}\nKey Term            2"),
        &format!("{rotate} -address={tls} -ca-cert=ca.crt\nKey Term            3"),
        &format!("{rotate} -address={http2} -ca-cert=self.crt\nKey Term            4"),
        &format!("{list} -address={tls}/secrets/ -ca-cert=ca.crt\ncubbyhole/"),
        &format!("SSL_CERT_FILE=ca.crt {list} -address={tls}\ncubbyhole/"),
        &format!(
            "iconv -t UTF-16 ca.crt > windows.crt; {list} -address={tls} -ca-cert=windows.crt"
        ),
        &format!("{list} -address=unix://$PWD/nginx.sock\ncubbyhole/"),
        &format!("VAULT_AGENT_ADDR={plain} {list} -address=$DEAD_ADDR\ncubbyhole/"),
        &format!("VAULT_PROXY_ADDR={plain} {list} -address=$DEAD_ADDR\ncubbyhole/"),
        &format!("VAULT_PROXY_ADDR={proxy} {list}\ncubbyhole/"),
        &format!("VAULT_HTTP_PROXY={proxy} {list} -address={tls} -ca-cert=ca.crt\ncubbyhole/"),
        &format!("HTTP_PROXY=$DEAD_ADDR {list}\ncubbyhole/"),
        &format!("VAULT_PROXY_ADDR={stranger} {list}\nHTTP 407\n[2]"),
        &format!(
            "VAULT_PROXY_ADDR={stranger} {list} -address={tls}\nproxy authorization required\n[2]"
        ),
        &format!("{list} -address={tls}\nsigned by an unknown authority\n[2]"),
        &format!("{list} -address={http2} -ca-cert=ca.crt\nsigned by an unknown authority\n[2]"),
        &format!(
            "{list} -address={tls} -ca-cert=ca.crt -tls-server-name=b\nnot valid for name\n[2]"
        ),
        &format!("{list} -address={}\nrequires HTTPS\n[2]", tls.replace("https", "http")),
        &format!("{list} -address={}\ndoes not use TLS\n[2]", plain.replace("http", "https")),
        &format!("vault read -address={plain}/gone secret/data/a\nHTTP 404\npath prefix\n[2]"),
        &format!("vault read -address={plain}/other secret/data/a\npath prefix\n[2]"),
        &format!("vault audit list -address={plain}\nHTTP 403\n[2]"),
        &format!("vault read -address={plain} secret/../sys/mounts\n'..' segment\n[2]"),
        &format!("vault kv put -address={plain}/secrets 'secret/a b?#&+é' k=v"),
        "vault kv get -field=k 'secret/a b?#&+é'\nv",
    ]);
}

#[tokio::test]
#[ignore = "needs nginx, openssl"]
async fn the_sdk_behaves_the_same_through_nginx() -> Result<(), conclave_sdk::Error> {
    let dev = Dev::start("");
    let nginx = Nginx::start(&dev);
    let client = Client::connect(Config::new([&nginx.plain]).with_token("root")).await?;
    let direct = Client::connect(Config::new([&dev.address]).with_token("root")).await?;
    assert_eq!(client.addresses().len(), 1, "members behind the proxy are not contacted");
    let (kv, expected) = (client.kv("secret"), direct.kv("secret"));
    assert_eq!(kv.get("a/b", None).await?, None);
    kv.put("a/b", &br#"{"n":12345678901234567890123}"#[..], Some(0)).await?;
    let stale = kv.put("a/b", json!({}), Some(0)).await.expect_err("it exists");
    assert_eq!(stale.code(), Some(ErrorCode::CasMismatch));
    assert_eq!(kv.put("a/b", json!({"n": 2}), None).await?.version, 2);
    kv.delete("a/b", &[]).await?;
    for version in [1, 2] {
        let read = |secret: Option<conclave_sdk::Secret>| secret.map(|s| (s.data, s.deletion_time));
        let secret = read(kv.get("a/b", Some(version)).await?);
        assert!(secret.is_some() && secret == read(expected.get("a/b", Some(version)).await?));
    }
    assert_eq!([kv.list("").await?, kv.list("a").await?], [["a/"], ["b"]]);
    assert!(client.kv("cubbyhole").put("a", json!({}), None).await.is_err());
    client.logical().call(Operation::Write, "sys/rotate", None).await?;
    let (status, expected) =
        (client.operator().status(None).await?, direct.operator().status(None).await?);
    assert_eq!((status.node_name, status.version), (expected.node_name, expected.version));

    // A body that ends early but cleanly, as when the node dies behind an HTTP/1.0 proxy.
    dev.expect(&["vault operator snapshot save whole.snap && head -c -100 whole.snap > torn.snap"]);
    let torn = Client::connect(Config::new([format!("{}/torn", nginx.plain)])).await?;
    let mut download = torn.operator().save_snapshot().await?;
    let end = loop {
        match download.next().await {
            Ok(Some(_)) => {}
            end => break end,
        }
    };
    assert!(end.is_err_and(|error| error.to_string().contains("the snapshot is incomplete")));
    client.close().await
}

#[tokio::test]
async fn a_write_over_http_whose_response_is_lost_is_executed_once()
-> Result<(), conclave_sdk::Error> {
    let dev = Dev::start("");
    let lose = Arc::new(AtomicBool::new(false));
    let config = Config::new([lossy_proxy(&dev.address, lose.clone())]).with_token("root");
    let client = Client::connect_with(config, ConnectOptions::default().with_http1_only()).await?;
    let kv = client.kv("secret");
    kv.put("a", json!({}), None).await?;
    lose.store(true, Ordering::SeqCst);
    assert_eq!(kv.put("a", json!({}), None).await?.version, 2);
    assert!(!lose.load(Ordering::SeqCst), "a response was dropped");
    Ok(())
}

#[tokio::test]
async fn a_thousand_clients_of_one_token_write() -> Result<(), conclave_sdk::Error> {
    let dev = Dev::start("");
    let mut writers = tokio::task::JoinSet::new();
    for group in 0..20 {
        let connection = Client::connect(Config::new([&dev.address])).await?;
        writers.spawn(async move {
            for number in 0..50 {
                // Each has a session of its own, which stays open.
                let kv = connection.with_token(&Token::new("root"))?.kv("secret");
                kv.put(&format!("fleet/{group}-{number}"), json!({}), Some(0)).await?;
            }
            Ok(())
        });
    }
    writers.join_all().await.into_iter().collect::<Result<(), conclave_sdk::Error>>()?;
    dev.expect(&["vault kv list -format=json secret/fleet | grep -c -- -\n1000"]);
    Ok(())
}

/// Forwards TCP to `address`. While `lose` is set, it drops the next response and its connection.
fn lossy_proxy(address: &str, lose: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let own = format!("http://{}", listener.local_addr().expect("bound"));
    let node = address.trim_start_matches("http://").to_owned();
    let serve = move || -> io::Result<()> {
        loop {
            let (mut client, mut server) = (listener.accept()?.0, TcpStream::connect(&node)?);
            let (mut from, mut to, lose) = (client.try_clone()?, server.try_clone()?, lose.clone());
            std::thread::Builder::new().spawn(move || io::copy(&mut from, &mut to))?;
            std::thread::Builder::new().spawn(move || {
                let mut buffer = [0; 8192];
                loop {
                    match server.read(&mut buffer)? {
                        read if read == 0 || lose.swap(false, Ordering::SeqCst) => break,
                        read => client.write_all(&buffer[..read])?,
                    }
                }
                client.shutdown(Shutdown::Both)
            })?;
        }
    };
    std::thread::Builder::new().spawn(serve).expect("a thread");
    own
}
