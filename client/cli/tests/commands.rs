//! Runs every command against a real node, as `conclave` and as `vault`. `commands.txt` has the
//! command lines and their expected output.

#[path = "commands/pages.rs"]
mod pages;
#[path = "commands/pgp.rs"]
mod pgp;
#[path = "commands/pki.rs"]
mod pki;
#[path = "commands/proxies.rs"]
mod proxies;

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use conclave_testkit::{Node, built, free_ports, parent_of, poll};
use serde_json::Value;
use tempfile::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_conclave");
const SESSION: &str = include_str!("commands.txt");
const REVIEWS: &str = include_str!("commands/reviews.txt");
const TEAM: &str = include_str!("commands/team.txt");
/// Uses a free port, and a root token that `commands.txt` knows.
const SERVER: &str = "exec vault server -dev -dev-listen-address=127.0.0.1:0 \
                      -dev-root-token-id=root -dev-no-store-token";
const WAIT_MAX: Duration = Duration::from_secs(120);

/// A node, and a working directory for the commands that use it.
struct Dev {
    node: Node,
    /// The process ID of the real node, if `node` is a development server.
    member: Option<u32>,
    folder: TempDir,
    address: String,
    unseal_key: String,
}

impl Drop for Dev {
    fn drop(&mut self) {
        if self.member.is_some_and(|pid| parent_of(pid).is_none()) {
            self.node.watchdog().record_exit("the development server's node");
        }
        // On `SIGTERM`, a development server stops its node and removes its files.
        let _ = self.node.stop();
    }
}

impl Dev {
    /// Runs `vault server -dev` with further flags.
    fn start(flags: &str) -> Self {
        Self::start_dev(&format!("{SERVER} {flags}"))
    }

    /// Runs the example server, whose engine issues leases.
    fn start_with_lease_engine() -> Self {
        let server = built("examples/lender").display().to_string();
        Self::start_dev(&format!("exec '{server}' dev --nodes=1 --plain-http --root-token=root"))
    }

    fn start_dev(line: &str) -> Self {
        let mut dev = Self::prepare("dev");
        dev.node.spawn(&mut shell(dev.folder.path(), line)).expect("there is a shell");
        dev.node.wait_for_log("VAULT_ADDR=");
        let log = dev.node.log();
        dev.address = word_after(&log, "VAULT_ADDR=");
        dev.unseal_key = word_after(&log, "Unseal Key: ");
        dev.watch_member();
        dev
    }

    /// The log of a development server's node is beside its configuration, the last argument.
    fn watch_member(&mut self) {
        let pid = self.node.children()[0];
        let arguments = fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("the node runs");
        let config = Path::new(arguments.rsplit_terminator('\0').next().expect("an argument"));
        self.node.watchdog().add_log(&config.with_file_name("node.log")).expect("a log");
        self.member = Some(pid);
    }

    /// Starts an uninitialized node without peers. Its peer port follows its API port.
    fn start_alone(name: &str) -> Self {
        let mut dev = Self::prepare(name);
        dev.node.spawn(dev.node.command().env_clear()).expect("conclaved starts");
        dev.wait_for("vault operator init -status\n[2]");
        dev
    }

    /// The node's own files are in the subdirectory `server`.
    fn prepare(name: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        for name in ["conclave", "vault"] {
            symlink(PROGRAM, folder.path().join(name)).expect("linked");
        }
        fs::create_dir(folder.path().join("tls")).expect("created");
        let node = Node::new(&built("conclaved"), &folder.path().join("server"), name);
        let node = node.expect("a node");
        Self {
            address: node.api.address.clone(),
            unseal_key: String::new(),
            node,
            member: None,
            folder,
        }
    }

    /// Runs every step and reports all that fail.
    #[track_caller]
    fn expect(&self, steps: &[&str]) {
        let faults: Vec<_> = steps.iter().filter_map(|step| self.fault(step)).collect();
        assert!(faults.is_empty(), "unexpected output:\n{}", faults.join("\n"));
    }

    /// Repeats a step until it has the expected output.
    fn wait_for(&self, step: &str) {
        if poll(step, WAIT_MAX, || self.fault(step).is_none().then_some(())).is_err() {
            self.expect(&[step]);
        }
    }

    /// Runs a step: a command line, followed by lines that its output must contain. Returns the
    /// output if it does not match.
    fn fault(&self, step: &str) -> Option<String> {
        let step = step.split_once("\n\n").map_or(step, |(step, _)| step);
        let (line, expected) = step.split_once('\n').unwrap_or((step, ""));
        let mut command = shell(self.folder.path(), line);
        command.env("VAULT_ADDR", &self.address).env("UNSEAL_KEY", &self.unseal_key);
        command.env("DEAD_ADDR", format!("http://127.0.0.1:{}", free_ports(2).expect("ports")));
        let output = command.output().expect("there is a shell");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        let code = match output.status.code() {
            Some(0) => String::new(),
            code => format!("[{}]", code.expect("an exit code")),
        };
        let text = text + &code;
        let is_right = expected.contains(&code) && expected.lines().all(|part| text.contains(part));
        (!is_right).then(|| format!("$ {line}\n{text}"))
    }
}

fn shell(folder: &Path, line: &str) -> Command {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", line]).current_dir(folder).stdin(Stdio::null()).env_clear();
    let path = format!("{}:/usr/bin:/bin", folder.display());
    command.env("PATH", path).env("HOME", folder).env("VAULT_TOKEN", "root");
    command
}

fn word_after(text: &str, mark: &str) -> String {
    let rest = text.split_once(mark).and_then(|(_, rest)| rest.split_whitespace().next());
    rest.unwrap_or_else(|| panic!("no {mark:?} in {text}")).to_owned()
}

/// Without TLS, because a new process's first handshake takes a tenth of a second.
#[test]
fn every_command_has_its_expected_output() {
    let dev = Dev::start("-dev-ha");
    dev.expect(&SESSION.split("\n$ ").skip(1).collect::<Vec<_>>());
}

#[test]
fn reviews_cover_the_roles_of_every_auth_method() {
    let steps = REVIEWS.split("\n$ ").skip(1);
    Dev::start("").expect(&steps.collect::<Vec<_>>());
}

#[test]
fn a_node_with_tls_writes_its_ca_to_the_given_directory() {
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
fn a_closed_pipe_is_an_error_only_if_it_loses_shares() {
    // The only reader is gone before the command starts.
    let unread = |step: &str| format!("mkfifo pipe; exec 3<>pipe >pipe 3<&-; rm pipe; {step}");
    let dev = Dev::start("");
    for step in [
        unread("vault status 2> said; test ! -s said"),
        unread(
            "vault namespace create -key-shares=1 -key-threshold=1 team\nthe namespace's key shares\n[1]",
        ),
        "vault operator rekey -init -n=1 -t=1 | sed -n 's/^Nonce *//p' > nonce".to_owned(),
        unread("vault operator rekey -nonce=$(cat nonce) $UNSEAL_KEY\n-nonce to fetch them\n[1]"),
    ] {
        assert_eq!(dev.fault(&step), None);
    }
    let init = unread("vault operator init -format=json\nshares and root token\n[1]");
    assert_eq!(Dev::start_alone("node-1").fault(&init), None);
}

#[test]
fn an_active_lease_is_shown_renewed_and_revoked() {
    let dev = Dev::start_with_lease_engine();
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
    let init = fs::read(first.folder.path().join("init.json")).expect("written");
    let init: Value = serde_json::from_slice(&init).expect("JSON");
    let share = init["unseal_keys_hex"][0].as_str().expect("a share");
    let root = format!("VAULT_TOKEN={}", init["root_token"].as_str().expect("a token"));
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
    let (first, second) = (Dev::start_alone("node-1"), Dev::start_alone("node-2"));
    // The command exits when its node does, at the latest.
    let join = format!("conclave operator raft join -retry {}", first.address);
    assert_eq!(second.fault(&format!("({join}; echo \"ended with $?\") > said 2>&1 &")), None);
    // The cluster is initialized only after a failed attempt, so the join must be a retry.
    second.wait_for("cat server/node.log\nan attempt to join failed");

    assert_eq!(first.fault("vault operator init -key-shares=1 -key-threshold=1"), None);
    second.wait_for("cat said\nThe node has joined\nended with 0");
}

#[test]
fn the_commands_of_a_team_work() {
    Dev::start("").expect(&TEAM.split("\n$ ").skip(1).collect::<Vec<_>>());
}

/// Every new command needs a line in `commands.txt`.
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
        let has_subcommands = help.contains("\nCommands:\n");
        assert!(
            has_subcommands
                || [SESSION, REVIEWS, TEAM, SERVER].into_iter().flat_map(str::lines).any(is_typed),
            "{words}"
        );
    }
}
