//! The machines for `client/ui/e2e/guide.js`, which follows `docs/start/team.md` in the console.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use serde_json::json;

use super::machine::Machine;
use crate::browser;

#[test]
#[ignore = "needs certutil, chromium, node"]
fn the_team_guide_works_in_chromium() {
    let [first, others @ ..] = [(); 3].map(|()| Machine::new());
    let printed = first.set_up("--admin anna");
    let mut running = vec![first.start()];
    first.wait_until_ready();
    let home = tempfile::tempdir().unwrap();
    browser::trust(home.path(), &first.path("data/tls/api-ca.crt"));

    // The flow names a task in a line, and waits for an empty one.
    let (tasks, theirs) = UnixStream::pair().unwrap();
    let servers = json!({"address": printed["address"], "link": printed["link"]});
    let mut flow = browser::flows("e2e/guide.js", home.path(), servers)
        .stdin(OwnedFd::from(theirs))
        .spawn()
        .unwrap();
    for task in BufReader::new(&tasks).lines() {
        match task.unwrap().as_str() {
            "kill the first node" => drop(running.remove(0)),
            "start the first node" => {
                running.insert(0, first.start());
                first.wait_until_ready();
            }
            "add two nodes" => running.extend(others.iter().map(|machine| {
                machine.set_up(&format!("--join {}", first.join_code()));
                machine.start()
            })),
            unknown => panic!("unknown task: {unknown}"),
        }
        writeln!(&tasks).unwrap();
    }
    assert!(flow.wait().unwrap().success());
}
