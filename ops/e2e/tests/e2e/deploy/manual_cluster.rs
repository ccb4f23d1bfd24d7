//! `docs/operate/manual-cluster.md`, with a directory and loopback ports for each machine.

use std::fs;
use std::process::Command;

use conclave_e2e::{Api, built, run};
use conclave_testkit::{Service, drop_privileges, free_ports, wait_until};

use crate::deploy::{manual, wait_for_backups_and_audit, wait_for_members};

#[test]
fn the_page_gives_three_nodes_with_certificates_backups_and_an_audit_log() {
    let directory = tempfile::tempdir().unwrap();
    let ports = [(); 3].map(|()| free_ports(2).unwrap());
    let root = |node: usize| directory.path().join(node.to_string());
    let example = |node: usize, language: &str, text: &str| {
        let blocks = manual::blocks("operate/manual-cluster", language);
        let block = blocks.iter().find(|block| block.contains(text)).expect(text);
        let own = |line: &str| match line.contains("retry_join") {
            true => format!("{line}\n"),
            false => format!("{line}\n").replace("conclave-1", &format!("conclave-{node}")),
        };
        let block = String::from_iter(block.lines().map(own)).replace("sudo ", "");
        let block = block.replace("0.0.0.0", &format!("conclave-{node}.example.com"));
        let block = block.replace("/var/", &format!("{}/", root(node).display()));
        (1..).zip(ports).fold(block, |block, (node, port)| {
            let host = format!("conclave-{node}.example.com");
            block
                .replace(&format!("{host}:8200"), &format!("127.0.0.1:{port}"))
                .replace(&format!("{host}:8201"), &format!("127.0.0.1:{}", port + 1))
        })
    };
    let _running = [1, 2, 3].map(|node| {
        fs::create_dir_all(root(node).join("log/conclave")).unwrap();
        fs::write(root(node).join("seal.key"), "5e".repeat(32)).unwrap();
        fs::write(root(node).join("conclave.hcl"), example(node, "hcl", "retry_join")).unwrap();
        let mut server = Command::new(built("conclaved"));
        server.args(["server", "--config"]).arg(root(node)).env_clear();
        Service::start(drop_privileges(&mut server), ports[node - 1], &root(node).join("output"))
    });
    let files = [".init-token", "tls/api-ca.crt"].map(|it| root(1).join("lib/conclave").join(it));
    wait_until("the token and the CA", || files.iter().all(|file| file.exists()));

    let mut shell = Command::new("/bin/sh");
    shell.env_clear().env("PATH", format!("{}:/bin:/usr/bin", built("").display()));
    shell.env("HOME", root(1)).current_dir(root(1));
    let printed = run(shell.args(["-ec", &example(1, "sh", "operator init")]));
    let token = printed.lines().find_map(|line| line.strip_prefix("Initial Root Token: ")).unwrap();
    let ca = root(1).join("ca.crt");
    let api =
        |node: usize| Api::new(&format!("https://127.0.0.1:{}", ports[node]), token, Some(&ca));
    wait_for_members(&api(0), 3, 0);
    wait_until("the last node to have a certificate of that CA", || {
        api(2).send("GET", "sys/mounts", &serde_json::Value::Null).is_ok_and(|it| it.status == 200)
    });
    wait_for_backups_and_audit(&root(1).join("backups/conclave"), &root(1).join("log/conclave"));
}
