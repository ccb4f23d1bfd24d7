//! certbot and lego, through an nginx that sends each request to the next node.

use std::net::{Ipv4Addr, TcpListener};
use std::process::{Command, Stdio};

use conclave_e2e::{Cluster, run};
use conclave_testkit::{Service, free_port, program, wait_for};
use serde_json::json;

use crate::pki::{VERIFY, dns, expect_ocsp, hierarchy, openssl, post, read, save, text};

#[test]
#[ignore = "needs certbot, lego, nginx, openssl"]
fn certbot_and_lego_complete_every_challenge_through_a_round_robin_proxy() {
    let (http, tls) = (free_port(), free_port());
    let acme =
        Acme::start(3, &format!("allow_loopback = true\nhttp_port = {http}\ntls_port = {tls}"));
    let cluster = &acme.cluster;
    let expect = |file: &str, name: &str| {
        let verify = format!("{VERIFY} -purpose sslserver -verify_hostname {name} {file}");
        openssl(cluster, &verify, &[": OK"]);
    };

    run(&mut acme.lego(&format!("-d a.example.test --tls --tls.port 127.0.0.1:{tls} run")));
    let names = "-d b.example.test -d c.example.test";
    run(&mut acme.lego(&format!("{names} --http --http.port 127.0.0.1:{http} run")));
    expect(".lego/certificates/a.example.test.crt", "a.example.test");
    expect(".lego/certificates/b.example.test.crt", "c.example.test");
    run(&mut acme.lego("-d a.example.test revoke --keep"));
    expect_ocsp(cluster, &cluster.follower(), ".lego/certificates/a.example.test.crt", "revoked");

    let standalone = format!("--standalone --http-01-address 127.0.0.1 --http-01-port {http}");
    run(&mut acme.certbot(&format!("certonly -d d.example.test {standalone}")));
    let manual =
        "certonly -d *.e.example.test --manual --preferred-challenges dns --manual-auth-hook";
    run(acme
        .certbot(manual)
        .arg("printf %s $CERTBOT_VALIDATION > _acme-challenge.$CERTBOT_DOMAIN"));
    expect("certbot/live/e.example.test/cert.pem", "any.e.example.test");
    let [certificate, key] =
        ["cert", "privkey"].map(|file| format!("certbot/live/d.example.test/{file}.pem"));
    expect(&certificate, "d.example.test");
    let by_key =
        format!("revoke --cert-path {certificate} --key-path {key} --no-delete-after-revoke");
    run(&mut acme.certbot(&by_key));
    expect_ocsp(cluster, &cluster.follower(), &certificate, "revoked");

    let log = read(cluster, "access.log");
    for node in &cluster.nodes {
        assert!(log.contains(&format!("POST {}", node.api.address)), "{log}");
    }
    assert!(!log.contains("status=400"), "no node rejects another's nonce:\n{log}");
}

#[test]
#[ignore = "needs certbot, nginx"]
fn validation_does_not_connect_to_loopback_by_default() {
    let target = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = target.local_addr().unwrap().port();
    let acme = Acme::start(1, &format!("http_port = {port}\ntls_port = {port}"));
    let mut command = acme.certbot("certonly -d a.example.test --webroot -w .");
    let mut certbot = command.stdout(Stdio::null()).spawn().unwrap();
    // The challenge reports the first failure while it is still being retried.
    wait_for("the refusal", || {
        let log = std::fs::read_to_string(acme.cluster.directory().join("certbot/letsencrypt.log"));
        log.ok()?.contains("allow_loopback").then_some(())
    });
    certbot.kill().unwrap();
    certbot.wait().unwrap();
    target.set_nonblocking(true).unwrap();
    assert!(target.accept().is_err());
}

struct Acme {
    _proxy: Service,
    cluster: Cluster,
    directory_url: String,
}

impl Acme {
    fn start(nodes: u8, settings: &str) -> Self {
        let cluster =
            Cluster::start_with(nodes, &["--plain-http"], &format!("acme {{\n{settings}\n}}"));
        hierarchy(&cluster);
        let (api, port) = (cluster.api(), free_port());
        let names = json!({"common_name": "ca.example.test", "ip_sans": "127.0.0.1", "format": "pem_bundle"});
        save(&cluster, "proxy.pem", &post(&api, "pki/issue/web", names)["certificate"]);
        save(&cluster, "nginx.conf", &proxy_config(&cluster, port).into());
        let mut nginx = cluster.command(program("nginx"));
        nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(cluster.directory());
        let proxy = Service::start(&mut nginx, port, &cluster.directory().join("nginx.log"));

        let url = format!("https://127.0.0.1:{port}/v1/pki");
        api.post("pki/config/cluster", json!({"path": url}));
        let resolver = dns::start(cluster.directory());
        api.post("pki/config/acme", json!({"enabled": true, "dns_resolver": resolver}));
        Self { _proxy: proxy, cluster, directory_url: format!("{url}/roles/web/acme/directory") }
    }

    fn lego(&self, arguments: &str) -> Command {
        let arguments = format!("--eab --accept-tos --email ops@example.test {arguments}");
        self.client("lego", "LEGO_CA_CERTIFICATES", ["--kid", "--hmac"], &arguments)
    }

    fn certbot(&self, arguments: &str) -> Command {
        let arguments = format!(
            "--config-dir certbot --work-dir certbot --logs-dir certbot --key-type ecdsa -n \
             --agree-tos --register-unsafely-without-email {arguments}"
        );
        self.client("certbot", "REQUESTS_CA_BUNDLE", ["--eab-kid", "--eab-hmac-key"], &arguments)
    }

    fn client(&self, name: &str, roots: &str, [id, key]: [&str; 2], arguments: &str) -> Command {
        let binding = post(&self.cluster.api(), "pki/roles/web/acme/new-eab", json!({}));
        let mut command = self.cluster.command(program(name));
        command.env(roots, "root.pem").args(["--server", &self.directory_url]);
        command.args([id, text(&binding["id"]), key, text(&binding["key"])]);
        command.args(arguments.split_whitespace());
        command
    }
}

fn proxy_config(cluster: &Cluster, port: u16) -> String {
    let servers =
        cluster.nodes.iter().map(|node| node.api.address.replace("http://", "server ") + ";");
    let servers: String = servers.collect();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path temp;"))
        .concat();
    format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
         http {{
             {temporary}
             log_format nodes '$request_method http://$upstream_addr $uri status=$status';
             access_log access.log nodes;
             upstream conclave {{ {servers} }}
             server {{
                 listen 127.0.0.1:{port} ssl;
                 ssl_certificate proxy.pem;
                 ssl_certificate_key proxy.pem;
                 location / {{ proxy_pass http://conclave; }}
             }}
         }}"
    )
}
