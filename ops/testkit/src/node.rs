//! One server process, and its files and addresses.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};
use std::{fs, io};

use rustix::process::{Signal, test_kill_process};
use serde_json::{Value, json};

use crate::process::{self, STOP_MAX};
use crate::wait::WAIT_MAX;
use crate::{Api, Watchdog, free_ports, poll, wait_until};

/// A `conclaved server`, or another server that takes the same arguments and configuration.
///
/// It can be stopped, reconfigured and started again on the same data. Dropping it kills a process
/// that it started, and prints the end of the log if the test is panicking. Its [`Watchdog`] then
/// fails the test if a process logged a panic, or exited without a signal from this node or a call
/// of [`wait_for_exit`](Self::wait_for_exit).
pub struct Node {
    /// A client of this node. It has the root token after [`init`](Self::init), and in a
    /// [`Cluster`](crate::Cluster).
    pub api: Api,
    /// The node's name in Raft.
    pub name: String,
    /// The `host:port` of the peer listener.
    pub cluster_address: String,
    /// The ID of the latest process; 0 before the first start.
    pub pid: u32,
    /// The program for the next start.
    pub program: PathBuf,
    /// The configuration file for the next start.
    pub config_file: PathBuf,
    directory: PathBuf,
    /// `None` before the first start, and while `conclaved dev` is the parent of the process.
    child: Option<Child>,
    /// The length of the log file at the latest start.
    log_offset: usize,
    watchdog: Watchdog,
}

impl Node {
    /// Prepares a node on new loopback ports, without starting it.
    ///
    /// This creates `directory` and writes `config.json` into it: plain HTTP, the Shamir seal and
    /// Raft storage in `data`. Existing data is kept. The peer port follows the API port.
    ///
    /// # Errors
    /// No ports are free, or the directory is not writable.
    pub fn new(program: &Path, directory: &Path, name: &str) -> io::Result<Self> {
        let port = free_ports(2)?;
        let addresses = [port, port + 1].map(|port| format!("127.0.0.1:{port}"));
        Self::with_addresses(program, directory, name, addresses)
    }

    /// Like [`new`](Self::new), with the `host:port` of the API listener and of the peer listener.
    ///
    /// # Errors
    /// The directory is not writable.
    pub fn with_addresses(
        program: &Path,
        directory: &Path,
        name: &str,
        [address, cluster_address]: [String; 2],
    ) -> io::Result<Self> {
        let config = json!({
            "listener": {"tcp": {
                "address": address, "cluster_address": cluster_address, "tls_disable": true,
            }},
            "storage": {"raft": {"path": "data", "node_id": name}},
        });
        let api = Api::new(&format!("http://{address}"), "", None);
        let node = Self::existing(program, directory, name, api, cluster_address);
        fs::create_dir_all(directory)?;
        fs::write(&node.config_file, config.to_string())?;
        Ok(node)
    }

    /// A node whose `config.json` is in `directory` already.
    pub(crate) fn existing(
        program: &Path,
        directory: &Path,
        name: &str,
        api: Api,
        cluster_address: String,
    ) -> Self {
        Self {
            api,
            name: name.to_owned(),
            cluster_address,
            pid: 0,
            program: program.to_owned(),
            config_file: directory.join("config.json"),
            directory: directory.to_owned(),
            child: None,
            log_offset: 0,
            watchdog: Watchdog::new(name),
        }
    }

    /// The directory with `config.json`, `node.log` and `data`.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Reads the JSON configuration.
    ///
    /// # Errors
    /// The file is missing or not JSON.
    pub fn config(&self) -> io::Result<Value> {
        Ok(serde_json::from_slice(&fs::read(&self.config_file)?)?)
    }

    /// Applies a JSON merge patch (RFC 7386) to the configuration: objects are merged, `null`
    /// removes a key, and any other value replaces it.
    ///
    /// # Errors
    /// The file cannot be read or written.
    pub fn configure(&self, patch: &Value) -> io::Result<()> {
        let mut config = self.config()?;
        merge(&mut config, patch);
        fs::write(&self.config_file, format!("{config:#}"))
    }

    /// Configures the peers that this node tries to join when it starts.
    ///
    /// # Errors
    /// As [`configure`](Self::configure).
    pub fn join(&self, peers: &[&Self]) -> io::Result<()> {
        let peers = peers.iter().map(|peer| json!({"leader_cluster_addr": peer.cluster_address}));
        self.configure(&json!({"storage": {"raft": {"retry_join": Vec::from_iter(peers)}}}))
    }

    /// Replaces the configuration with `node.hcl`. It has the listener and storage of
    /// [`new`](Self::new), the keys `raft` inside the storage block, and then `rest`.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn configure_hcl(&mut self, raft: &str, rest: &str) -> io::Result<()> {
        let (address, Self { name, cluster_address, .. }) = (self.api.authority(), &*self);
        let config = format!(
            r#"listener "tcp" {{
              address = "{address}" cluster_address = "{cluster_address}" tls_disable = true
            }}
            storage "raft" {{ path = "data" node_id = "{name}" {raft} }}
            {rest}"#
        );
        self.config_file = self.directory.join("node.hcl");
        fs::write(&self.config_file, config)
    }

    /// The command `PROGRAM server --config FILE`, to adjust and pass to [`spawn`](Self::spawn).
    pub fn command(&self) -> Command {
        self.command_under::<&str>(&[])
    }

    /// Like [`command`](Self::command), preceded by a wrapper such as `["prlimit", "--nofile=256"]`.
    /// The wrapper must `exec` the server, so that signals reach it.
    pub fn command_under<S: AsRef<OsStr>>(&self, wrapper: &[S]) -> Command {
        let mut words = wrapper.iter().map(AsRef::as_ref).chain([self.program.as_os_str()]);
        let mut command = Command::new(words.next().expect("the program is a word"));
        command.args(words).args(["server", "--config"]).arg(&self.config_file);
        command
    }

    /// Starts the server without waiting for it.
    ///
    /// # Errors
    /// As [`spawn`](Self::spawn).
    pub fn start(&mut self) -> io::Result<()> {
        self.spawn(&mut self.command())
    }

    /// Starts `command` as this node's process, and appends its output to the log. A process from
    /// an earlier call is killed first. It has [no privileges](crate::drop_privileges), nor has a
    /// wrapper.
    ///
    /// # Errors
    /// The command cannot be started.
    pub fn spawn(&mut self, command: &mut Command) -> io::Result<()> {
        if self.child.is_some() {
            self.kill()?;
        }
        self.record_exit();
        let log = self.log_file();
        self.log_offset = log.metadata().map_or(0, |file| file.len() as usize);
        process::open_log(&log)?;
        self.watchdog.watch(&log, self.log_offset as u64)?;
        let child = process::spawn(command, &log).inspect_err(|_| self.watchdog.expect_exit())?;
        self.pid = self.child.insert(child).id();
        Ok(())
    }

    /// Sends a signal to the process, and does not wait. After `SIGKILL`, `SIGTERM`, `SIGINT` or
    /// `SIGQUIT`, its exit is expected.
    ///
    /// # Errors
    /// The process does not exist.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        if [Signal::KILL, Signal::TERM, Signal::INT, Signal::QUIT].contains(&signal) {
            self.record_disappearance();
            self.watchdog.expect_exit();
        }
        process::signal(self.pid, signal)
    }

    /// Sends `SIGKILL` and waits for the exit. A process that this node started may have exited.
    ///
    /// # Errors
    /// There is no such process, or it does not exit.
    pub fn kill(&mut self) -> io::Result<()> {
        self.prepare_for_exit();
        match &mut self.child {
            Some(child) => child.kill().and_then(|()| child.wait()).map(drop),
            None => self.signal(Signal::KILL).and_then(|()| self.wait_for_exit()).map(drop),
        }
    }

    /// Sends `SIGTERM` and waits for the exit. Returns the status as
    /// [`wait_for_exit`](Self::wait_for_exit) does.
    ///
    /// # Errors
    /// There is no such process, or it does not exit in time.
    pub fn stop(&mut self) -> io::Result<Option<ExitStatus>> {
        self.prepare_for_exit();
        match &mut self.child {
            Some(child) => process::terminate(child).map(Some),
            None => self.signal(Signal::TERM).and_then(|()| self.wait_for_exit()),
        }
    }

    /// Waits until the process has exited. Returns its status, unless `conclaved dev` started it.
    ///
    /// # Errors
    /// It does not exit in time.
    pub fn wait_for_exit(&mut self) -> io::Result<Option<ExitStatus>> {
        self.watchdog.expect_exit();
        let what = format!("{} to exit", self.name);
        if self.child.is_some() {
            return poll(&what, WAIT_MAX, || self.exit_status()).map(Some);
        }
        let pid = process::parse_pid(self.pid)?;
        poll(&what, STOP_MAX, || test_kill_process(pid).err()).map(|_| None)
    }

    /// The exit status of a process that this node started; `None` while it runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.try_wait().ok()?
    }

    /// Whether the process is gone, even if `conclaved dev` started it. Does not wait.
    pub fn has_exited(&mut self) -> bool {
        if self.child.is_some() {
            return self.exit_status().is_some();
        }
        !process::parse_pid(self.pid).is_ok_and(|pid| test_kill_process(pid).is_ok())
    }

    /// The watchdog, with which a test declares the panics and exits that it expects.
    pub fn watchdog(&self) -> &Watchdog {
        &self.watchdog
    }

    /// Checks now what dropping the node would check.
    ///
    /// # Errors
    /// With the unexpected panics and exits since the previous call.
    pub fn check(&mut self) -> io::Result<()> {
        self.record_exit();
        self.watchdog.check()
    }

    /// The IDs of the running child processes.
    pub fn children(&self) -> Vec<u32> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        pids.filter(|pid| process::parent_of(*pid) == Some(self.pid)).collect()
    }

    /// The file with the output of all of this node's processes.
    pub fn log_file(&self) -> PathBuf {
        self.directory.join("node.log")
    }

    /// The output since the latest start.
    pub fn log(&self) -> String {
        process::read_log(&self.log_file(), self.log_offset)
    }

    /// Waits until the [`log`](Self::log) contains `text`.
    ///
    /// # Panics
    /// If the process exits without logging it, or after two minutes.
    #[track_caller]
    pub fn wait_for_log(&mut self, text: &str) {
        self.wait_while_running(text, |node| node.log().contains(text));
    }

    /// Waits until the API responds, whether the node is initialized and unsealed or not.
    ///
    /// # Panics
    /// If the process exits, or after two minutes.
    #[track_caller]
    pub fn wait_until_listening(&mut self) {
        self.wait_while_running("the API to respond", |node| {
            let (_, status) =
                node.api.with_token("").request("GET", "sys/seal-status", Value::Null);
            status["sealed"].is_boolean()
        });
    }

    /// Waits until this node is the unsealed leader.
    #[track_caller]
    pub fn wait_until_active(&self) {
        self.api.retrying(&[429, 474, 501, 503]).get("sys/health");
    }

    /// Waits for the API, and initializes a new cluster with `request` as the body of `sys/init`.
    /// Gives [`api`](Self::api) the root token, and returns the unseal or recovery shares in hex.
    ///
    /// # Panics
    /// If the request fails.
    #[track_caller]
    pub fn init(&mut self, request: Value) -> Vec<String> {
        self.wait_until_listening();
        let response = self.api.with_token("").ok("PUT", "sys/init", request);
        self.api = self.api.with_token(response["root_token"].as_str().expect("a root token"));
        ["keys", "recovery_keys"].iter().flat_map(|field| strings(&response[field])).collect()
    }

    /// Submits each share, and repeats it while the node is starting or joining.
    #[track_caller]
    pub fn unseal(&self, shares: &[String]) {
        for share in shares {
            self.api.with_token("").retrying(&[501, 503]).ok(
                "PUT",
                "sys/unseal",
                json!({"key": share}),
            );
        }
    }

    /// Waits until each of `nodes` reports that exactly they are the members, and that all vote at
    /// their current peer addresses. Their clients need a token.
    #[track_caller]
    pub fn wait_for_voters(nodes: &[&Self]) {
        for node in nodes {
            node.api.retrying(&[501, 503]).wait_for("sys/storage/raft/configuration", |response| {
                let Some(members) = response["data"]["config"]["servers"].as_array() else {
                    return false;
                };
                let voters =
                    Vec::from_iter(members.iter().filter(|member| member["voter"] == true));
                let votes = |node: &&Self| {
                    voters.iter().any(|voter| voter["address"] == node.cluster_address)
                };
                members.len() == nodes.len() && nodes.iter().all(votes)
            });
        }
    }

    /// Waits until one of `nodes` reports that it leads, and returns its index.
    #[track_caller]
    pub fn leader(nodes: &[Self]) -> usize {
        let leads =
            |node: &Self| node.api.request("GET", "sys/leader", Value::Null).1["is_self"] == true;
        crate::wait_for("a leader", || nodes.iter().position(leads))
    }

    /// Stops the process if this node started it.
    pub(crate) fn stop_child(&mut self) -> io::Result<()> {
        self.child.as_mut().map_or(Ok(()), |child| process::terminate(child).map(drop))
    }

    /// Reports an exit that has already happened to the watchdog, and allows a later one.
    pub(crate) fn prepare_for_exit(&mut self) {
        self.record_exit();
        self.watchdog.expect_exit();
    }

    /// Reports the exit to the watchdog, if the process has exited.
    fn record_exit(&mut self) {
        match self.exit_status() {
            Some(status) => self.watchdog.record_exit(status),
            None => self.record_disappearance(),
        }
    }

    /// Like [`record_exit`](Self::record_exit), for a process that cannot be reaped here.
    fn record_disappearance(&self) {
        if process::parent_of(self.pid).is_none() {
            self.watchdog.record_exit("status unknown");
        }
    }

    #[track_caller]
    fn wait_while_running(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        wait_until(what, || {
            // Read before the condition, which may become true just before the exit.
            let status = self.exit_status();
            let holds = condition(self);
            assert!(holds || status.is_none(), "{} exited before {what}: {status:?}", self.name);
            holds
        });
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // A cluster checks its own members, which exit with it.
        if self.child.is_some() {
            self.record_exit();
        }
        if self.child.is_some() && !self.has_exited() {
            // Vault's plugins would outlive it. While it is stopped, it cannot restart them.
            let _ = self.signal(Signal::STOP);
            for pid in self.children() {
                let _ = process::signal(pid, Signal::KILL);
            }
            let _ = self.kill();
        }
        if std::thread::panicking() {
            eprintln!("log of {}:\n{}", self.name, process::tail(&self.log()));
        }
    }
}

/// The strings of a JSON array; none if `list` is something else.
pub(crate) fn strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else { return target.clone_from(patch) };
    let mut merged = target.as_object_mut().map(std::mem::take).unwrap_or_default();
    for (key, value) in fields {
        if value.is_null() {
            merged.remove(key);
        } else {
            merge(merged.entry(key).or_insert(Value::Null), value);
        }
    }
    *target = merged.into();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_merges_replaces_and_removes() {
        let mut config = json!({"seal": {"static": {"key": "a"}}, "raft": {"id": 1, "peers": [1]}});
        let patch = json!({"seal": {"static": null, "shamir": {}}, "raft": {"peers": [2]}});
        merge(&mut config, &patch);
        assert_eq!(config, json!({"seal": {"shamir": {}}, "raft": {"id": 1, "peers": [2]}}));
    }

    #[test]
    fn a_restart_begins_a_new_log_and_a_new_exit_status() {
        let directory = tempfile::tempdir().unwrap();
        let mut node = Node::new(Path::new("echo"), directory.path(), "a").unwrap();
        node.start().unwrap();
        node.wait_for_log("server --config");
        node.watchdog().expect_exit();
        node.spawn(&mut node.command_under(&["sh", "-c", "echo second; exit 3"])).unwrap();
        assert_eq!(node.wait_for_exit().unwrap().and_then(|status| status.code()), Some(3));
        assert!(node.has_exited());
        assert_eq!(node.log(), "second\n");
    }
}
