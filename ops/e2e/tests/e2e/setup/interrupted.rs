//! Setup is killed at each point at which its main thread syncs or deletes a file, and repeated.

use std::fs;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use conclave_e2e::run;
use conclave_testkit::program;
use serde_json::Value;

use super::machine::{Machine, check_no_root_token, fails, text};

#[test]
#[ignore = "needs strace"]
fn after_any_kill_the_shares_and_link_that_were_printed_last_work() {
    let mut outcomes = std::collections::BTreeSet::new();
    let flags = || "--admin anna".to_owned();
    kill_everywhere(flags, |machine, flags, output| {
        let key = fs::read(machine.path("seal.key")).ok();
        let repeated = machine.set_up(flags);
        assert!(key.is_none_or(|key| key == fs::read(machine.path("seal.key")).unwrap()));
        let (killed, was_kept) = (output.parse::<Value>().ok(), repeated["changed"] == false);
        outcomes.insert((killed.is_some(), was_kept));
        let printed = if was_kept { killed.expect("a cluster without shares") } else { repeated };
        machine.check_not_stored(&printed);
        let _server = machine.start();
        let anna = machine.accept(text(&printed["link"]));
        assert!(text(&printed["link"]).ends_with(text(&anna.get("sys/tls")["ca_fingerprint"])));
        run(&mut machine.recover_admin("ben", &printed["shares"]));
        check_no_root_token(&anna);
    });
    assert_eq!(outcomes.len(), 3, "kills before the output, after it, and after the commit");
}

#[test]
#[ignore = "needs strace"]
fn after_any_kill_a_join_works_with_the_same_code() {
    let first = Machine::new();
    first.set_up("--admin anna");
    let _server = first.start();
    first.wait_until_ready();
    let flags = || format!("--join {}", first.join_code());
    kill_everywhere(flags, |machine, flags, _| {
        machine.set_up(flags);
        let files = machine.files();
        assert!(files.keys().eq(&["conclave.hcl", "seal.key"].map(|name| machine.path(name))));
        assert_eq!(files[&machine.path("seal.key")], fs::read(first.path("seal.key")).unwrap());
    });
}

#[test]
fn no_cluster_remains_if_its_shares_cannot_be_printed() {
    let machine = Machine::new();
    let mut setup = machine.setup("--admin anna");
    setup.stdout(fs::File::options().write(true).open("/dev/full").unwrap());
    fails(setup, "No cluster was created");
    assert_eq!(machine.set_up("--admin anna")["changed"], true);
}

/// Calls `check` with the machine, the flags and the output of each killed run.
fn kill_everywhere(flags: impl Fn() -> String, mut check: impl FnMut(&Machine, &str, &str)) {
    let port = Machine::new().port;
    for calls in ["fsync", "/^unlink"] {
        for count in 1.. {
            let (machine, flags) = (Machine { home: tempfile::tempdir().unwrap(), port }, flags());
            let (setup, mut strace) = (machine.setup(&flags), Command::new(program("strace")));
            strace.arg(format!("--inject={calls}:signal=KILL:when={count}"));
            strace.arg(format!("--trace={calls}")).arg(setup.get_program()).args(setup.get_args());
            let output = strace.current_dir(&machine.home).output().unwrap();
            if output.status.success() {
                assert!(count > 1, "nothing was killed at {calls}");
                break;
            }
            assert_eq!(output.status.signal(), Some(libc::SIGKILL), "{output:?}");
            println!("killed at {calls} {count}");
            check(&machine, &flags, &String::from_utf8_lossy(&output.stdout));
        }
    }
}
