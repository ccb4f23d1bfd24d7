//! Every command once against a real node, by this program's name and by Vault's: `commands.txt` has
//! the lines as one would type them.

#[path = "commands/pages.rs"]
mod pages;
#[path = "commands/pgp.rs"]
mod pgp;
#[path = "commands/proxies.rs"]
mod proxies;

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_conclave");
const SESSION: &str = include_str!("commands.txt");
/// Any free port; a token that the session can name.
const SERVER: &str = "exec vault server -dev -dev-listen-address=127.0.0.1:0 \
                      -dev-root-token-id=root -dev-no-store-token";
const POLL: Duration = Duration::from_millis(100);
const POLLS_MAX: u32 = 300;

/// A node, ended with the test, and a folder to work in.
struct Dev {
    process: Child,
    /// Open as long as the process may write to it.
    _output: BufReader<ChildStdout>,
    folder: TempDir,
    address: String,
    unseal_key: String,
}

impl Drop for Dev {
    fn drop(&mut self) {
        // It ends its node and removes what it has written. It may have ended already.
        let _ = kill_process(Pid::from_child(&self.process), Signal::TERM);
        let _ = self.process.wait();
    }
}

impl Dev {
    fn start(flags: &str) -> Self {
        let node = Path::new(PROGRAM).with_file_name("conclaved");
        assert!(node.exists(), "{} is missing: cargo build -p conclave-server", node.display());
        Self::start_by(&format!("{SERVER} {flags}"))
    }

    /// One with an engine that lends.
    fn start_lender() -> Self {
        let node = Path::new(PROGRAM).with_file_name("examples/lender");
        assert!(node.exists(), "{} is missing: cargo build --examples", node.display());
        let node = node.display();
        Self::start_by(&format!("exec '{node}' dev --nodes=1 --plain-http --root-token=root"))
    }

    /// One that belongs to no cluster and knows of none; its peer listener is one port up.
    fn start_alone(name: &str) -> Self {
        Self::start_alone_with(name, "")
    }

    /// The same with a redirection of the shell behind its command.
    fn start_alone_with(name: &str, redirection: &str) -> Self {
        let node = Path::new(PROGRAM).with_file_name("conclaved");
        let port = free_pair_of_ports();
        let [api, peer] = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
        let config = json!({
            "listener": {"tcp": {"address": api, "cluster_address": peer, "tls_disable": true}},
            "storage": {"raft": {"path": "data", "node_id": name}},
        });
        let node = node.display();
        let alone = Self::start_by(&format!(
            "echo '{config}' > node.json; echo 'Unseal Key: none VAULT_ADDR=http://{api}'; \
             exec '{node}' server --config node.json {redirection}"
        ));
        alone.wait_for("vault operator init -status\n[2]");
        alone
    }

    fn start_by(line: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        for name in ["conclave", "vault"] {
            symlink(PROGRAM, folder.path().join(name)).expect("linked");
        }
        fs::create_dir(folder.path().join("tls")).expect("made");
        let started = shell(folder.path(), line).stdout(Stdio::piped()).spawn();
        let mut process = started.expect("there is a shell");
        let mut output = BufReader::new(process.stdout.take().expect("it is piped"));
        let mut said = String::new();
        // A start that fails, or takes too long, ends the process and with it its output.
        while !said.contains("VAULT_ADDR=") {
            assert_ne!(output.read_line(&mut said).expect("text"), 0, "it has ended: {said}");
        }
        let (address, unseal_key) = (behind(&said, "VAULT_ADDR="), behind(&said, "Unseal Key: "));
        Self { process, _output: output, folder, address, unseal_key }
    }

    /// Runs every step and reports all that fail.
    #[track_caller]
    fn expect(&self, steps: &[&str]) {
        let faults: Vec<_> = steps.iter().filter_map(|step| self.fault(step)).collect();
        assert!(faults.is_empty(), "unexpected output:\n{}", faults.join("\n"));
    }

    /// Repeats a line until it says what stands below it.
    fn wait_for(&self, step: &str) {
        for _ in 0..POLLS_MAX {
            if self.fault(step).is_none() {
                return;
            }
            std::thread::sleep(POLL);
        }
        assert_eq!(self.fault(step), None);
    }

    /// What a line says, unless that is what stands below it.
    fn fault(&self, step: &str) -> Option<String> {
        let step = step.split_once("\n\n").map_or(step, |(step, _)| step);
        let (line, expected) = step.split_once('\n').unwrap_or((step, ""));
        let mut command = shell(self.folder.path(), line);
        command.env("VAULT_ADDR", &self.address).env("UNSEAL_KEY", &self.unseal_key);
        command.env("DEAD_ADDR", format!("http://127.0.0.1:{}", free_pair_of_ports()));
        let output = command.output().expect("there is a shell");
        let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        let code = match output.status.code() {
            Some(0) => String::new(),
            code => format!("[{}]", code.expect("an exit code")),
        };
        let said = said + &code;
        let is_right = expected.contains(&code) && expected.lines().all(|part| said.contains(part));
        (!is_right).then(|| format!("$ {line}\n{said}"))
    }
}

fn shell(folder: &Path, line: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]).current_dir(folder).stdin(Stdio::null()).env_clear();
    let path = format!("{}:/usr/bin:/bin", folder.display());
    command.env("PATH", path).env("HOME", folder).env("VAULT_TOKEN", "root");
    command
}

/// The lower of two neighbours that were free a moment ago.
fn free_pair_of_ports() -> u16 {
    let pair = |_| {
        let lower = TcpListener::bind("127.0.0.1:0").ok()?;
        let port = lower.local_addr().ok()?.port();
        TcpListener::bind(("127.0.0.1", port.checked_add(1)?)).ok().map(|_| port)
    };
    (0..100).find_map(pair).expect("two free ports")
}

/// The word behind this mark.
fn behind(text: &str, mark: &str) -> String {
    let rest = text.split_once(mark).and_then(|(_, rest)| rest.split_whitespace().next());
    rest.unwrap_or_else(|| panic!("no {mark:?} in {text}")).to_owned()
}

/// Without TLS: each handshake of a new process costs a tenth of a second.
#[test]
fn every_command_does_at_a_node_what_its_words_say() {
    let dev = Dev::start("-dev-ha");
    dev.expect(&SESSION.split("\n$ ").skip(1).collect::<Vec<_>>());
}

#[test]
fn a_node_with_tls_leaves_its_authority_where_it_was_told() {
    let dev = Dev::start("-dev-tls -dev-tls-cert-dir=tls -dev-kv-v1");
    for step in [
        "vault kv put secret/app user=ada\nspecify the cluster's CA certificate\n[2]",
        "vault status -address=http:${VAULT_ADDR#https:}\nthis listener requires HTTPS\n[1]",
        "vault status -address=http:${VAULT_ADDR#https:}/a\nthis listener requires HTTPS\n[1]",
        "SSL_CERT_FILE=tls/vault-ca.pem vault status",
        "vault kv put -ca-path=tls secret/app user=ada\nSuccess! Data written to: secret/app",
        "VAULT_CACERT=tls/vault-ca.pem vault read -field=user secret/app\nada",
    ] {
        assert_eq!(dev.fault(step), None);
    }
}

#[test]
fn a_closed_pipe_is_told_of_only_where_it_loses_shares() {
    // The only reader is gone before the command starts.
    let unread = |step: &str| format!("mkfifo pipe; exec 3<>pipe >pipe 3<&-; rm pipe; {step}");
    let dev = Dev::start("");
    for step in [
        unread("vault status 2> said; test ! -s said"),
        unread(
            "vault namespace create -key-shares=1 -key-threshold=1 team\nthe namespace's key shares\n[1]",
        ),
        "vault operator rekey -init -n=1 -t=1 | sed -n 's/^Nonce *//p' > nonce".to_owned(),
        unread("vault operator rekey -nonce=$(cat nonce) $UNSEAL_KEY\ndo not stop any node\n[1]"),
    ] {
        assert_eq!(dev.fault(&step), None);
    }
    let init = unread("vault operator init -format=json\nshares and root token\n[1]");
    assert_eq!(Dev::start_alone("node-1").fault(&init), None);
}

#[test]
fn a_living_lease_is_shown_renewed_and_revoked() {
    let dev = Dev::start_lender();
    for step in [
        "vault secrets enable -path=lend lender",
        "for file in a b c; do vault read -field=lease_id lend/for/600 > $file; done",
        "vault lease lookup $(cat a)\nlend/for/600/\nexpire_time",
        "vault lease renew -increment=2h $(cat a)\nlease_duration     2h",
        "vault lease revoke -sync $(cat a)\nSuccess! Revoked lease: lend/for/600/",
        "vault lease lookup $(cat a)\n* invalid lease\n[2]",
        "vault lease revoke -force -prefix $(cat b)\nSuccess! Force revoked",
        "vault lease renew $(cat b)\n* lease not found\n[2]",
        "conclave lease lookup $(cat c)\nlend/for/600/",
        "conclave lease revoke -prefix -sync lend\nSuccess! Revoked any leases with prefix: lend",
        "conclave lease lookup $(cat c)\ninvalid lease\n[2]",
    ] {
        assert_eq!(dev.fault(step), None);
    }
}

#[test]
fn a_node_joins_by_the_url_of_a_member_and_its_share() {
    let (first, second) = (Dev::start_alone("node-1"), Dev::start_alone("node-2"));
    let init = "vault operator init -key-shares=1 -key-threshold=1 -format=json > init.json";
    assert_eq!(first.fault(init), None);
    let made = fs::read(first.folder.path().join("init.json")).expect("written");
    let made: Value = serde_json::from_slice(&made).expect("JSON");
    let share = made["unseal_keys_hex"][0].as_str().expect("a share");
    let root = format!("VAULT_TOKEN={}", made["root_token"].as_str().expect("a token"));
    first.wait_for(&format!("{root} vault operator raft list-peers\nleader"));

    for step in [
        "conclave operator raft join $DEAD_ADDR\nno member admitted this node\n[2]".to_owned(),
        format!("conclave operator raft join {}", first.address),
        format!("conclave operator unseal {share}"),
    ] {
        assert_eq!(second.fault(&step), None);
    }
    second.wait_for("vault status -field=sealed\nfalse");
    second.wait_for(&format!("{root} vault operator raft list-peers\nnode-1\nnode-2\nfollower"));
}

#[test]
fn a_join_with_retry_waits_until_there_is_a_cluster() {
    let (first, second) = (Dev::start_alone("node-1"), Dev::start_alone_with("node-2", "2> log"));
    // It ends with its node at the latest.
    let join = format!("conclave operator raft join -retry {}", first.address);
    assert_eq!(second.fault(&format!("({join}; echo \"ended with $?\") > said 2>&1 &")), None);
    // The cluster is founded only after a refusal, so no first attempt can succeed.
    second.wait_for("cat log\nan attempt to join failed");

    assert_eq!(first.fault("vault operator init -key-shares=1 -key-threshold=1"), None);
    second.wait_for("cat said\nThe node has joined\nended with 0");
}

/// A new command comes with a line in the session.
#[test]
fn the_session_leaves_no_command_out() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/help");
    for file in fs::read_dir(folder).expect("there is help") {
        let help = fs::read_to_string(file.expect("listed").path()).expect("text");
        let (_, usage) = help.split_once("Usage: conclave ").expect("its usage");
        let words = usage.split(' ').take_while(|word| word.starts_with(char::is_alphabetic));
        let words = words.collect::<Vec<_>>().join(" ");
        let is_typed = |line: &str| {
            let line = format!("{line} ");
            ["conclave", "vault"].iter().any(|name| line.contains(&format!("{name} {words} ")))
        };
        let has_others_below = help.contains("\nCommands:\n");
        assert!(has_others_below || SESSION.lines().chain([SERVER]).any(is_typed), "{words}");
    }
}
