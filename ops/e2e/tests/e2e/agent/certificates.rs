//! `pkiCert`, and a TLS listener that uses its result.

use conclave_e2e::Api;

use super::*;

fn certificate(parameters: &str) -> String {
    let call = format!("pkiCert `pki/issue/web` `ip_sans=127.0.0.1` {parameters}");
    let contents = "{{ with CALL }}{{ .Cert }}{{ .Data.Key }}{{ .CA }}{{ end }}";
    AUTH.to_owned() + &template("../web.pem", &contents.replace("CALL", &call), "")
}

#[test]
#[ignore = "needs vault"]
fn a_certificate_survives_a_restart_and_is_renewed() {
    let cluster = cluster(1);
    let api = cluster.api();
    api.post("sys/mounts/pki", json!({"type": "pki"}));
    let root = json!({"common_name": "root", "key_type": "ec", "ttl": "24h"});
    let root = api.post("pki/root/generate/internal", root)["data"]["certificate"].take();
    api.post("pki/roles/web", json!({"allow_any_name": true, "key_type": "ec", "ttl": "1h"}));
    let render = |program: PathBuf, parameters| {
        let config = certificate(parameters) + "exit_after_auth = true";
        let mut agent = Agent::new(&cluster, &program, "agent", &config).spawn();
        assert_eq!(agent.exit_code(), 0);
        agent.read("../web.pem")
    };
    let theirs = render(program("vault"), "`common_name=a`");
    assert_eq!(render(built("conclave"), "`common_name=a`"), theirs);
    let ours = render(built("conclave"), "`common_name=b`");
    assert_ne!(ours, theirs);
    assert_eq!(render(program("vault"), "`common_name=b`"), ours);

    a_certificate_in_several_files_is_kept(&cluster);

    let ca_file = cluster.directory().join("ca.pem");
    fs::write(&ca_file, root.as_str().unwrap()).unwrap();
    let listener = r#"listener "tcp" {
        address = "127.0.0.1:0" tls_cert_file = "../web.pem" tls_key_file = "../web.pem"
        tls_require_and_verify_client_cert = true tls_client_ca_file = "../ca.pem"
    }"#;
    let proxy = Agent::start(&cluster, listener);
    let address = format!("https://{}", proxy.address());
    let anonymous = Api::new(&address, "", Some(&ca_file));
    assert_eq!(anonymous.request("GET", "sys/health", Value::Null).0, 0);
    let tls = ["-ca-cert=ca.pem", "-client-cert=web.pem", "-client-key=web.pem"];
    run(cluster.cli(&["token", "lookup", "-address", &address]).args(tls));

    let agent = Agent::start(&cluster, &certificate("`common_name=c` `ttl=3s`"));
    let first = agent.next("../web.pem", &ours);
    assert_eq!(agent.next("../web.pem", &first).matches("-----BEGIN").count(), 3);
}

fn a_certificate_in_several_files_is_kept(cluster: &Cluster) {
    let write = |part: &str| format!("{{{{ .{part} | writeToFile `{part}` `` `` `600` }}}}");
    let [certificate, key, ca] = ["Cert", "Key", "CA"].map(write);
    let agent = |destination: &str, body: &str| {
        let contents = ["{{ with pkiCert `pki/issue/web` `common_name=a` }}", body, "{{ end }}"];
        let config = AUTH.to_owned() + &template(destination, &contents.concat(), "");
        Agent::new(cluster, &built("conclave"), "agent", &config)
    };
    let files = |agent: &mut Agent| {
        agent.run_once();
        ["out", "Cert", "Key", "CA"].map(|name| agent.read(name))
    };
    let mut bundle = agent("out", &["{{ .Cert }}{{ .CA }}{{ .Key }}", &key].concat());
    let first = files(&mut bundle);
    fs::remove_file(bundle.path("Key")).unwrap();
    assert_eq!(files(&mut bundle), first);

    let mut parts = agent("/dev/null", &[certificate, key, ca].concat());
    let second = files(&mut parts);
    assert_eq!(files(&mut parts), second);
    fs::write(parts.path("Key"), &first[2]).unwrap();
    let third = files(&mut parts);
    assert!(third[1] != second[1] && third[2] != first[2], "another certificate's key");
    fs::remove_file(parts.path("CA")).unwrap();
    assert_eq!(files(&mut parts)[3], third[3]);
}
