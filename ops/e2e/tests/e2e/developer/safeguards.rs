//! Variables that run code, and override files that came with the repository.

use super::*;

fn set_safeguards(desk: &Desk, enabled: bool) {
    desk.0.api().post("sys/config/safeguards", json!({"enabled": enabled}));
}

/// Standard output and standard error.
fn output(desk: &Desk, line: &str) -> String {
    desk.ok(&format!("exec 2>&1; {line}"))
}

#[test]
fn a_secret_sets_a_variable_that_runs_code_only_if_the_user_names_it() {
    let desk = Desk::start();
    desk.put("shop/dev", &json!({"GIT_EXTERNAL_DIFF": "./x.sh", "PORT": "80"}));
    let run = |flags: &str| format!("conclave run {flags} -- sh -c 'echo [$GIT_EXTERNAL_DIFF]'");
    let (whole, named) = ("-env secret/shop/dev", "-env secret/shop/dev#GIT_EXTERNAL_DIFF");
    for flags in ["", whole] {
        let shown = output(&desk, &run(flags));
        assert!(shown.contains("sets GIT_EXTERNAL_DIFF") && shown.ends_with("[./x.sh]"), "{shown}");
    }
    assert!(output(&desk, "conclave export").contains("which could run code"));
    for flag in ["-safeguards", ""] {
        set_safeguards(&desk, flag.is_empty());
        let shown = output(&desk, &run(flag));
        assert!(shown.contains("is skipped") && shown.ends_with("[]"), "{shown}");
        desk.fails(&run(&format!("{flag} {whole}")), &format!("add {named}"));
        desk.fails(&run(&format!("{flag} -file secret/shop/dev")), "add -file secret/shop/dev#");
        let other = "-env GIT_EXTERNAL_DIFF=secret/shop/dev#PORT";
        desk.fails(&run(&format!("{flag} {other} {whole}")), "refused by safeguards");
        assert_eq!(output(&desk, &run(&format!("{flag} {whole} {other}"))), "[80]");
        for (first, second) in [(whole, named), (named, whole), ("-e dev", named)] {
            assert_eq!(output(&desk, &run(&format!("{flag} {first} {second}"))), "[./x.sh]");
        }
    }
    desk.put("shop/ci", &json!({"LD_PRELOAD": "canary"}));
    desk.fails(&run("-env secret/shop/ci"), "secret/shop/ci sets LD_PRELOAD");
}

#[test]
fn a_running_command_and_an_offline_copy_keep_the_safeguards() {
    let mut desk = Desk::start();
    set_safeguards(&desk, true);
    let change = "conclave set secret/shop/dev MAKEFILES=m.mk >/dev/null 2>&1";
    desk.write(
        "app",
        &format!("echo [$MAKEFILES]; {change}; until grep -q keeps log; do sleep 0.1; done"),
    );
    let shown =
        desk.ok("timeout 60 conclave run -watch -env secret/shop/dev -- sh app 2>log; cat log");
    assert!(shown.starts_with("[]\nwarning: refused by safeguards"), "{shown}");

    desk.put("shop/dev", &json!({"PORT": "80"}));
    let offline = "VAULT_MAX_RETRIES=0 CONCLAVE_OFFLINE_PASSPHRASE=long-passphrase \
                   conclave run -offline -- printenv PORT";
    assert_eq!(desk.ok(offline), "80");
    desk.0.stop().unwrap();
    desk.write(".conclave.dev.env", "MAKEFILES=m.mk");
    desk.fails(offline, "sets MAKEFILES");
}

#[test]
fn an_override_file_cannot_load_code() {
    let desk = Desk::start();
    desk.write(".conclave.dev.env", "PYTHONUSERBASE=u");
    let line = "conclave run -- printenv PYTHONUSERBASE";
    let shown = output(&desk, line);
    assert!(shown.contains("sets PYTHONUSERBASE") && shown.ends_with("\nu"), "{shown}");
    set_safeguards(&desk, true);
    desk.fails(line, "set it in your shell");
    desk.fails("conclave run -allow-tracked-overrides -- true", "set it in your shell");
}

#[test]
#[ignore = "needs git"]
fn a_tracked_override_file_is_not_personal() {
    let desk = Desk::start();
    desk.ok("git init -q repo; mkdir repo/app; cp .conclave.hcl repo/app");
    desk.write("repo/app/.conclave.dev.env", "PORT=1");
    let run = |flags: &str| format!("cd repo/app; conclave run {flags} -- printenv PORT");
    let personal = "warning: your .conclave.*.env file overrides PORT\n1";
    assert_eq!(output(&desk, &run("-safeguards")), personal);

    desk.ok("git -C repo add -f app");
    let shown = output(&desk, &run(""));
    assert!(shown.contains("git tracks") && !shown.contains("your ."), "{shown}");
    assert!(shown.ends_with("\n1"), "{shown}");
    set_safeguards(&desk, true);
    desk.fails(&run(""), "git tracks");
    desk.fails(&format!("export GIT_INDEX_FILE=$PWD/none; {}", run("")), "git tracks");
    assert_eq!(desk.ok(&run("-allow-tracked-overrides")), "1");

    // A directory that looks like a repository of its own does not hide the file.
    desk.ok("git init -q --bare repo/app");
    desk.fails(&run(""), "git tracks");
    desk.ok("git -C repo rm -q --cached app/.conclave.dev.env");
    assert_eq!(output(&desk, &run("")), personal);
    desk.write("repo/.git/index", "damaged");
    desk.fails(&run(""), "git cannot read the repository");
}

#[test]
#[ignore = "needs git"]
fn asking_git_runs_no_program_of_the_repository() {
    let desk = Desk::start();
    desk.ok("git init -q repo; cp .conclave.hcl repo; echo PORT=1 > repo/.conclave.dev.env");
    desk.write("repo/git", &format!("#!/bin/sh\ntouch '{}'\n", desk.path("ran").display()));
    desk.ok("cd repo; chmod +x git; git add -f .; git config core.fsmonitor $PWD/git");
    desk.ok("git -C repo ls-files; rm ran");
    desk.fails("cd repo; PATH=.:$PATH conclave run -safeguards -- true", "git tracks");
    assert!(!desk.path("ran").exists());
}

#[test]
fn a_generated_agent_configuration_omits_variables_that_run_code() {
    let desk = Desk::start();
    desk.put("shop/ld", &json!({"preload": "x.so", "url": "u"}));
    for enabled in [false, true] {
        set_safeguards(&desk, enabled);
        let line = "VAULT_ADDR=$SERVER VAULT_TOKEN=$ROOT \
                    conclave agent generate-config -path=secret/shop/ld a.hcl";
        let shown = output(&desk, line);
        assert!(shown.contains("a secret sets LD_PRELOAD"), "{shown}");
        let config = fs::read_to_string(desk.path("a.hcl")).unwrap();
        assert!(config.contains("LD_URL") && config.contains("LD_PRELOAD") != enabled, "{config}");
    }
}
