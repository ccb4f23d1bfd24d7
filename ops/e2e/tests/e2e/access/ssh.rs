//! The SSH and TOTP engines.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use conclave_e2e::{Cluster, run};
use conclave_testkit::{Service, free_port};
use serde_json::{Value, json};

use crate::access::{command, output, save};

#[test]
#[ignore = "needs ssh, ssh-keygen, sshd"]
fn sshd_and_ssh_accept_each_others_certificates() {
    let cluster = Cluster::shared();
    let (port, user) = (free_port(), run(Command::new("id").arg("-un")));
    output(&cluster, "conclave secrets enable ssh");
    cluster.api().post(
        "ssh/roles/r",
        json!({
            "key_type": "ca", "allow_user_certificates": true, "allowed_users": "*",
            "allow_host_certificates": true, "allowed_domains": "*", "ttl": "1h",
        }),
    );
    for (name, ca_options, key_type, key_bits) in [
        ("a", "-t rsa -b 2048", "ed25519", 0),
        ("b", "-t ecdsa -b 521", "rsa", 2048),
        ("c", "-t ed25519", "ec", 521),
        ("d", "-t ecdsa -m PEM", "ec", 256),
    ] {
        for file in ["ca", "id"] {
            run(command(&cluster, &format!("ssh-keygen {ca_options} -f {name}-{file}"))
                .args(["-N", ""]));
        }
        output(&cluster, "conclave delete ssh/config/ca");
        output(
            &cluster,
            &format!(
                "conclave write ssh/config/ca private_key=@{name}-ca public_key=@{name}-ca.pub"
            ),
        );
        let host = json!({"cert_type": "host", "valid_principals": "127.0.0.1", "key_type": key_type, "key_bits": key_bits});
        let _sshd = start_sshd(&cluster, port, &cluster.api().post("ssh/issue/r", host)["data"]);
        let ssh = |principal: &str| {
            let line = format!(
                "conclave ssh -role=r -private-key-path=~/{name}-id -host-key-mount-point=ssh \
                 -valid-principals={principal} {user}@127.0.0.1 -F none -p {port} -oBatchMode=yes \
                 echo -hello; exit 7"
            );
            command(&cluster, &line).output().unwrap()
        };
        let session = ssh(&user);
        assert!(
            session.status.code() == Some(7) && session.stdout.ends_with(b"-hello\n"),
            "{name}: {session:?}"
        );
        assert_eq!(ssh("another").status.code(), Some(255));
    }
}

fn start_sshd(cluster: &Cluster, port: u16, host: &Value) -> Service {
    let ca = cluster.api().with_token("").send_raw("GET", "ssh/public_key", &[], b"").unwrap();
    assert_eq!(ca.header("content-type"), Some("text/plain"));
    save(cluster, "trusted", &ca.text());
    save(cluster, "host", host["private_key"].as_str().unwrap());
    save(cluster, "host-cert.pub", host["signed_key"].as_str().unwrap());
    std::fs::set_permissions(cluster.directory().join("host"), PermissionsExt::from_mode(0o600))
        .unwrap();
    let directory = cluster.directory().display();
    let config = format!(
        "ListenAddress 127.0.0.1:{port}\nHostKey {directory}/host\n\
         HostCertificate {directory}/host-cert.pub\nTrustedUserCAKeys {directory}/trusted\n\
         AuthorizedKeysFile none\nAuthenticationMethods publickey\nPidFile none\n"
    );
    save(cluster, "sshd_config", &config);
    // Only an sshd that runs as root needs this directory, and only root can create it.
    let _ = std::fs::create_dir_all("/run/sshd");
    let mut sshd = command(cluster, "sshd -D -e -f");
    Service::start(
        sshd.arg(cluster.directory().join("sshd_config")),
        port,
        &cluster.directory().join("sshd.log"),
    )
}

#[test]
#[ignore = "needs ssh"]
fn the_cluster_accepts_a_one_time_password_once() {
    let cluster = Cluster::start(3);
    for line in [
        "secrets enable ssh",
        "secrets enable totp",
        "write ssh/roles/r key_type=otp default_user=app cidr_list=127.0.0.0/8",
        "write totp/keys/k generate=true issuer=i account_name=a period=1h",
    ] {
        output(&cluster, &format!("conclave {line}"));
    }
    // The command asks `ssh` to resolve the destination.
    conclave_testkit::program("ssh");
    let password = output(&cluster, "conclave ssh -no-exec -field=key app@127.0.0.1 -F none");
    let code = cluster.follower().get("totp/code/k")["data"].clone();
    for (path, body) in [("ssh/verify", json!({"otp": password})), ("totp/code/k", code)] {
        let mut statuses = std::thread::scope(|scope| {
            let nodes = [0, 1, 2].map(|index| &cluster.nodes[index].api);
            let requests =
                nodes.map(|api| scope.spawn(|| api.request("POST", path, body.clone()).0));
            requests.map(|request| request.join().unwrap())
        });
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 400, 400], "{path}");
    }
}
