//! Certificate login.

use conclave_e2e::Cluster;
use conclave_testkit::{Service, free_port, wait_for};
use serde_json::{Value, json};

use crate::access::{command, output, save};

/// Trusts a new CA, and makes the certificates `a` and `b` with these `openssl x509` options.
fn set_up(cluster: &Cluster, options: &str) {
    let request = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    output(cluster, &format!("{request} -x509 -subj /CN=ca -keyout ca.key -out ca.pem"));
    for name in ["a", "b"] {
        output(cluster, &format!("{request} -subj /CN={name} -keyout {name}.key -out csr"));
        output(
            cluster,
            &format!(
                "openssl x509 -req -in csr -CA ca.pem -CAkey ca.key -CAcreateserial \
                 {options} -out {name}.pem"
            ),
        );
    }
    output(cluster, "conclave auth enable cert");
    output(cluster, "conclave write auth/cert/certs/web certificate=@ca.pem");
}

/// Posts with the certificate of `name`, and returns the response body.
fn post(cluster: &Cluster, address: &str, name: &str, path_and_options: &str) -> String {
    let ca = cluster.ca_file.as_ref().unwrap().display();
    output(
        cluster,
        &format!(
            "curl -sS -XPOST --cacert {ca} --cert {name}.pem --key {name}.key {address}/v1/{path_and_options}"
        ),
    )
}

fn revoke_a(cluster: &Cluster) {
    save(cluster, "index", "");
    save(cluster, "ca.cnf", "[ca]\ndefault_ca=c\n[c]\ndatabase=index\ndefault_md=sha256\n");
    for action in ["-revoke a.pem", "-valid b.pem", "-gencrl -crldays 1 -out crl.pem"] {
        output(
            cluster,
            &format!("openssl ca -config ca.cnf -cert ca.pem -keyfile ca.key {action}"),
        );
    }
}

#[test]
#[ignore = "needs curl, openssl"]
fn logins_renewals_and_revocations_hold_on_every_node() {
    let mut cluster = Cluster::start_with(3, &[], "");
    save(&cluster, "extensions", "extendedKeyUsage=clientAuth");
    set_up(&cluster, "-extfile extensions");
    let follower = cluster.follower().address;
    let login = format!(
        "conclave login -address={follower} -method=cert -client-cert=a.pem -client-key=a.key -token-only name=web"
    );
    let renew =
        format!("auth/token/renew-self --tls-max 1.2 -HX-Vault-Token:{}", output(&cluster, &login));
    for node in &cluster.nodes {
        assert!(post(&cluster, &node.api.address, "a", &renew).contains(r#""common_name":"a""#));
        assert!(
            post(&cluster, &node.api.address, "b", &renew).contains("another client certificate")
        );
        assert_eq!(node.api.request("POST", "auth/cert/login", Value::Null).0, 400);
    }

    save(&cluster, "agent.hcl", AGENT);
    output(&cluster, "conclave agent -config=agent.hcl");
    let token = std::fs::read_to_string(cluster.directory().join("token")).unwrap();
    assert_eq!(
        cluster.api().with_token(&token).get("auth/token/lookup-self")["data"]["meta"]["common_name"],
        "b"
    );

    revoke_a(&cluster);
    output(&cluster, "conclave write auth/cert/crls/ca crl=@crl.pem");
    cluster.kill_leader();
    for node in &cluster.nodes {
        node.api.retrying(&[503]).wait_for_status("sys/mounts", 200);
        assert!(post(&cluster, &node.api.address, "a", "auth/cert/login").contains("revoked"));
        assert!(post(&cluster, &node.api.address, "b", "auth/cert/login").contains("client_token"));
    }
}

#[test]
#[ignore = "needs curl, openssl"]
fn enterprise_constraints_are_followed_and_the_log_names_a_violation() {
    let cluster = Cluster::start_with(1, &[], "");
    for line in [
        "secrets enable pki",
        "auth enable cert",
        "write pki/root/generate/internal common_name=root key_type=ec ttl=9h \
         permitted_uri_domains=example.com",
    ] {
        output(&cluster, &format!("conclave {line}"));
    }
    let root = cluster.api().get("pki/cert/ca");
    cluster.api().post("auth/cert/certs/web", json!({"certificate": root["data"]["certificate"]}));
    let request = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    let constraints = "-addext certificatePolicies=1.2.3.4 -addext inhibitAnyPolicy=critical,0 \
        -addext policyConstraints=critical,requireExplicitPolicy:0";
    let csr = output(&cluster, &format!("{request} -subj /CN=sub -keyout sub.key {constraints}"));
    let body = json!({"csr": csr, "use_csr_values": true, "ttl": "5h"});
    let signed = cluster.api().post("pki/root/sign-intermediate", body);
    let sub = signed["data"]["certificate"].as_str().unwrap();
    save(&cluster, "sub.pem", sub);
    for (host, policy, cause) in [
        ("example.com", "1.2.3.4", None),
        ("example.org", "1.2.3.4", Some(r#"URI "spiffe://example.org/web" is not permitted"#)),
        ("example.com", "1.2.3.5", Some("has no certificate policy")),
    ] {
        let extensions =
            format!("subjectAltName=URI:spiffe://{host}/web\ncertificatePolicies={policy}");
        save(&cluster, "extensions", &extensions);
        output(&cluster, &format!("{request} -subj /CN=a -keyout a.key -out csr"));
        let sign = "openssl x509 -req -in csr -CA sub.pem -CAkey sub.key -set_serial 1 -extfile extensions";
        save(&cluster, "a.pem", &format!("{}\n{sub}", output(&cluster, sign)));
        let response = post(&cluster, &cluster.api().address, "a", "auth/cert/login");
        let Some(cause) = cause else {
            assert!(response.contains("client_token"), "{response}");
            continue;
        };
        assert!(response.contains("failed to match all constraints for this login certificate"));
        assert!(!response.contains("example.org"));
        let is_logged = || cluster.log().replace('\\', "").contains(cause).then_some(());
        wait_for("the cause in the log", is_logged);
    }
}

#[test]
#[ignore = "needs curl, nginx, openssl"]
fn only_a_listed_proxy_can_pass_on_a_certificate() {
    let (port, proxy_port) = (free_port(), free_port());
    let listener = format!(
        r#"listener "tcp" {{
            address = "127.0.0.1:{port}"
            tls_disable = true
            x_forwarded_for_authorized_addrs = "127.0.0.2"
            x_forwarded_for_reject_not_present = false
            x_forwarded_for_client_cert_header = "X-Cert"
        }}"#
    );
    let cluster = Cluster::start_with(1, &[], &listener);
    // Before OpenSSL 3.2, these are version 1 certificates.
    set_up(&cluster, "");
    output(&cluster, "conclave login -method=cert -client-cert=a.pem -client-key=a.key");
    let pem = output(&cluster, "openssl x509 -in a.pem");
    let der: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let send = |source: &str, value: &str| {
        output(
            &cluster,
            &format!(
                "curl -sS -XPOST --interface {source} -HX-Cert:{value} http://127.0.0.1:{port}/v1/auth/cert/login"
            ),
        )
    };
    for value in [&der, &format!(":{der}:"), &output(&cluster, "openssl base64 -A -in a.pem")] {
        assert!(send("127.0.0.2", value).contains("client_token"), "{value}");
        assert!(send("127.0.0.1", value).contains("must be supplied"));
    }
    assert!(send("127.0.0.2", &format!("{der} -HX-Cert:{der}")).contains("must occur once"));

    let config = NGINX.replace("FRONT", &proxy_port.to_string()).replace("BACK", &port.to_string());
    save(&cluster, "nginx.conf", &config);
    let mut nginx = command(&cluster, "nginx -e stderr -c nginx.conf -p");
    let _nginx = Service::start(
        nginx.arg(cluster.directory()),
        proxy_port,
        &cluster.directory().join("nginx.log"),
    );
    let response =
        post(&cluster, &format!("https://127.0.0.1:{proxy_port}"), "b", "auth/cert/login -k");
    assert!(response.contains(r#""common_name":"b""#), "{response}");
}

const AGENT: &str = r#"
exit_after_auth = true
auto_auth {
  method "cert" {
    exit_on_err = true
    config = { client_cert = "b.pem", client_key = "b.key" }
  }
  sink "file" { config = { path = "token" } }
}
"#;

const NGINX: &str = "
daemon off; master_process off; pid nginx.pid; events {}
http {
  access_log off;
  client_body_temp_path t; proxy_temp_path t; fastcgi_temp_path t; uwsgi_temp_path t; scgi_temp_path t;
  server {
    listen 127.0.0.1:FRONT ssl;
    ssl_certificate ca.pem; ssl_certificate_key ca.key; ssl_verify_client optional_no_ca;
    location / {
      proxy_bind 127.0.0.2;
      proxy_set_header X-Cert $ssl_client_escaped_cert;
      proxy_pass http://127.0.0.1:BACK;
    }
  }
}
";
