//! A machine on which a server is set up.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_e2e::{Api, built, run};
use conclave_testkit::{Service, drop_privileges, free_ports};
use serde_json::{Value, json};

pub(super) struct Machine {
    pub(super) home: tempfile::TempDir,
    pub(super) port: u16,
}

impl Machine {
    pub(super) fn new() -> Self {
        Self { home: tempfile::tempdir().unwrap(), port: free_ports(2).unwrap() }
    }

    /// A path in the server's directory.
    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(DIRECTORY).join(name)
    }

    pub(super) fn conclaved(&self, arguments: &str) -> Command {
        let mut command = Command::new(built("conclaved"));
        command.current_dir(&self.home).args(arguments.split_whitespace());
        drop_privileges(command.args(["--dir", DIRECTORY]));
        command
    }

    /// The CLI, with this machine's profiles.
    pub(super) fn conclave(&self, arguments: &str) -> Command {
        let mut command = Command::new(built("conclave"));
        command.env_clear().env("HOME", self.home.path()).args(arguments.split_whitespace());
        command
    }

    pub(super) fn edit_config(&self, old: &str, new: &str) {
        let file = self.path("conclave.hcl");
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(old, new)).unwrap();
    }

    pub(super) fn verify(&self) -> Command {
        let mut command = Command::new(built("conclaved"));
        command.args(["server", "--verify-only", "--config"]).arg(self.path(""));
        command
    }

    pub(super) fn setup(&self, flags: &str) -> Command {
        self.conclaved(&format!("setup --format json --address 127.0.0.1:{} {flags}", self.port))
    }

    #[track_caller]
    pub(super) fn set_up(&self, flags: &str) -> Value {
        run(&mut self.setup(flags)).parse().unwrap()
    }

    /// Starts the server from another working directory, as a service manager would.
    pub(super) fn start(&self) -> Service {
        let mut server = Command::new(built("conclaved"));
        server.current_dir("/").args(["server", "--config"]).arg(self.path(""));
        Service::start(drop_privileges(&mut server), self.port, &self.home.path().join("log"))
    }

    /// A client that trusts `own.crt` if that exists, and otherwise the node's CA.
    pub(super) fn api(&self) -> Api {
        let own = Some(self.home.path().join("own.crt")).filter(|file| file.exists());
        let ca = own.unwrap_or_else(|| self.path("data/tls/api-ca.crt"));
        Api::new(&format!("https://127.0.0.1:{}", self.port), "", Some(&ca))
    }

    pub(super) fn wait_until_ready(&self) {
        self.api().retrying(&[429, 474, 501, 503]).wait_for_status("sys/health", 200);
    }

    /// Accepts an invitation, and logs in.
    pub(super) fn accept(&self, link: &str) -> Api {
        self.wait_until_ready();
        let (api, password) = (self.api(), "correct horse battery");
        let body = json!({"token": token_of(link), "password": password});
        let accepted = api.post("sys/invitation/accept", body);
        let login = api.post(text(&accepted["data"]["login_path"]), json!({"password": password}));
        api.with_token(text(&login["auth"]["client_token"]))
    }

    pub(super) fn recover_admin(&self, name: &str, shares: &impl ToString) -> Command {
        let mut command = self.conclaved(&format!("recover-admin {name}"));
        command.stdin(input(&shares.to_string()));
        command
    }

    /// The code in a new line from `add-node`.
    pub(super) fn join_code(&self) -> String {
        let line = run(&mut self.conclaved("add-node"));
        line.strip_prefix("conclaved setup --join ").unwrap().replace('\'', "")
    }

    pub(super) fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        files_in(self.home.path())
    }

    /// Checks that no file has a share, the link or the join code.
    pub(super) fn check_not_stored(&self, printed: &Value) {
        let join_key = text(&printed["join_code"]).split_once('#').unwrap().1;
        let mut secrets = vec![Vec::from(token_of(text(&printed["link"]))), join_key.into()];
        for share in printed["shares"].as_array().unwrap().iter().map(text) {
            let raw = STANDARD.decode(share).unwrap();
            secrets.extend([share.into(), data_encoding::HEXLOWER.encode(&raw).into(), raw]);
        }
        for (path, content) in self.files() {
            let has = |secret: &Vec<u8>| content.windows(secret.len()).any(|it| it == secret);
            assert!(!secrets.iter().any(has), "{} has a secret", path.display());
        }
    }
}

#[track_caller]
pub(super) fn fails(mut command: Command, message: &str) {
    let output = command.output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains(message), "{command:?}: {errors}");
}

/// The standard error of a command that must succeed.
#[track_caller]
pub(super) fn notes(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

pub(super) fn check_no_root_token(admin: &Api) {
    let accessors = admin.ok("LIST", "auth/token/accessors", Value::Null);
    for accessor in accessors["data"]["keys"].as_array().unwrap() {
        let body = json!({"accessor": accessor});
        let (_, token) = admin.request("POST", "auth/token/lookup-accessor", body);
        assert_ne!(token["data"]["policies"], json!(["root"]));
    }
}

/// A nameless file for standard input.
pub(super) fn input(text: &str) -> fs::File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file.rewind().unwrap();
    file
}

#[track_caller]
pub(super) fn text(value: &Value) -> &str {
    value.as_str().expect("a string")
}

pub(super) fn token_of(link: &str) -> &str {
    link.split_once("token=").unwrap().1.split('&').next().unwrap()
}

/// The files' contents without their preallocated blocks.
fn files_in(path: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flat_map(|entry| files_in(&entry.unwrap().path())).collect();
    }
    let content = fs::read(path).unwrap();
    let used = Vec::from_iter(content.chunks(4096).filter(|block| *block != [0; 4096]));
    [(path.to_owned(), used.concat())].into()
}

pub(super) const DIRECTORY: &str = "Anna's server";
