//! `run` with a project file, and references.

use super::*;

#[test]
fn the_shell_wins_over_overrides_and_those_over_the_secret() {
    let desk = Desk::start();
    desk.put("shop/staging", &json!({"PORT": "443", "VAULT_ADDR": "planted"}));
    assert_eq!(desk.ok("mkdir -p a/b; cd a/b; conclave run -- printenv PORT"), "80");
    let masked = desk.ok("conclave run -mask -- echo 1980 canary 2>&1");
    assert_eq!(masked, "warning: too short to mask: PORT\n1980 ***");
    desk.write(".conclave.dev.env", "PORT=8080\n");
    for (line, expected) in [
        ("conclave run", "8080"),
        ("PORT=3000 conclave run", "3000"),
        ("conclave run -e staging", "443"),
        ("PORT=3000 conclave run -e dev -env secret/shop/staging#PORT", "443"),
        ("conclave run -env secret/shop/dev#KEY", ""),
    ] {
        assert_eq!(
            desk.ok(&format!("{line} -- sh -c 'echo $PORT$VAULT_ADDR'")),
            expected,
            "{line}"
        );
    }
    for name in
        ["CONCLAVE_ADDR", "VAULT_AGENT_ADDR", "https_proxy", "PATH", "LD_PRELOAD", "NODE_OPTIONS"]
    {
        desk.put("shop/staging", &json!({name: "planted"}));
        assert!(!desk.ok("conclave run -e staging -- env").contains("planted"), "{name}");
        desk.write(".conclave.dev.env", &format!("{name}=canary"));
        desk.fails("conclave run -- echo started", "could send your token");
    }
}

#[test]
fn run_export_and_the_agent_resolve_only_allowed_references() {
    let desk = Desk::start();
    let value = "${ref:secret/shop/shared#A}:${ref:#PORT}/$${ref:x}";
    desk.put("shop/shared", &json!({"A": "${ref:#B}", "B": "host"}));
    desk.put("shop/dev", &json!({"URL": value, "PORT": 80}));
    desk.put("shop/prod", &json!({"A": "canary"}));
    desk.put("hidden", &json!({"A": "canary"}));
    assert_eq!(desk.ok("conclave run -- printenv URL"), value);

    desk.ok("conclave use shop -references=secret/shop/shared,secret/hidden,auth/token/*");
    desk.write("agent.hcl", "
        auto_auth { method \"token_file\" { config = { token_file_path = \".vault-token\" } } }
        vault { retry { num_retries = -1 } }
        template_config { exit_on_retry_failure = true }
        template { destination = \"out\" contents = <<EOT \n\
        {{ with resolvedSecret `secret/shop/dev` `secret/shop/shared` `secret/hidden` `auth/token/*` }}\
        {{ .URL }} {{ .TYPO }}{{ end }}\nEOT\n}");
    let agent = "conclave agent -address=$SERVER -config=agent.hcl -exit-after-auth; cat out";
    let readers = ["conclave run -- printenv URL", "conclave export -syntax=json", agent];
    for reader in readers {
        assert!(desk.ok(reader).contains("host:80/${ref:x}"), "{reader}");
    }
    assert!(desk.ok(&format!("exec 2>&1; {agent}")).contains("out:1 printed <no value>"));
    assert_eq!(desk.ok("conclave run -mask -- echo host"), "***");
    for (target, expected) in [
        ("secret/shop/prod#A", "secret/shop/prod is not among the allowed"),
        ("secret/hidden#A", "permission denied"),
        ("auth/token/lookup-self#id", "a KV secret"),
        ("#URL", "secret/shop/dev#URL -> secret/shop/dev#URL"),
    ] {
        desk.put("shop/dev", &json!({"URL": format!("${{ref:{target}}}")}));
        readers.iter().for_each(|reader| _ = desk.fails(reader, expected));
    }
}

#[test]
#[ignore = "needs setsid"]
fn a_change_restarts_the_whole_process_tree() {
    let desk = Desk::start();
    desk.put("shop/dev", &json!({"N": "${ref:secret/shop/shared#N}"}));
    desk.write(
        "app",
        r#"for pid in $(cat pids); do kill -0 $pid 2>/dev/null && exit 9; done
        (setsid sleep 300 & echo $! > pids); sleep 300 & echo $! >> pids
        echo "started $N $(cat $F)"; read line; echo "read $line"; wait"#,
    );
    // Anna may not subscribe to events, so her command polls.
    for token in ["", "$ROOT"] {
        desk.put("shop/shared", &json!({"N": "one"}));
        let flags = "-watch -e dev -references=secret/shop/shared -file F=secret/shop/dev#N";
        let mut terminal = desk.terminal(&format!("conclave run -token={token} {flags} -- sh app"));
        terminal.on("started one one", "a\n").on("read a", "");
        desk.put("shop/shared", &json!({}));
        terminal.on("keeps its current values", "");
        desk.put("shop/shared", &json!({"N": "two"}));
        assert_eq!(
            terminal.on("started two two", "b\n").on("read b", "\x03").exit_code(),
            Some(130)
        );
        desk.ok("for pid in $(cat pids); do test ! -e /proc/$pid; done");
    }
}

#[test]
fn an_offline_copy_is_encrypted_and_ends_with_a_denial() {
    let mut desk = Desk::start();
    let offline = |phrase: &str, flags: &str| {
        let variables =
            format!("VAULT_MAX_RETRIES=0 CONCLAVE_OFFLINE_PASSPHRASE={phrase}-passphrase");
        format!("{variables} conclave run {flags} -- sh -c 'echo $KEY$CONCLAVE_OFFLINE_PASSPHRASE'")
    };
    let denied = ["run -- true", "kv get secret/shop/dev"].map(|command| {
        let created = desk.0.api().post("auth/token/create", json!({"policies": ["shop"]}));
        let token = created["auth"]["client_token"].as_str().unwrap();
        let line = offline("right", &format!("-offline -token={token}"));
        desk.ok(&line);
        desk.0.api().post("auth/token/revoke", json!({"token": token}));
        desk.fails(&format!("conclave -token={token} {command}"), "permission denied");
        line
    });
    desk.ok(&offline("right", "-offline"));
    desk.ok("! grep -r canary .cache .config");
    desk.0.stop().unwrap();

    assert_eq!(desk.ok(&offline("right", "-offline")), "canary");
    desk.fails(&offline("right", ""), "cannot reach");
    desk.fails(&offline("wrong", "-offline"), "passphrase is wrong");
    desk.fails(&offline("right", "-offline -e prod"), "no offline copy");
    denied.iter().for_each(|line| _ = desk.fails(line, "no offline copy"));
    desk.fails("VAULT_MAX_RETRIES=0 conclave logout", "still logged in");
    assert_eq!(desk.ok("conclave logout -no-revoke >&2; ls .cache/conclave/offline-v1"), "");
}

#[test]
fn a_project_file_reaches_only_kv_secrets() {
    let desk = Desk::start();
    desk.ok("export VAULT_TOKEN=$ROOT; conclave secrets enable totp; conclave namespace create n");
    desk.write("file", "A=1");
    for path in [
        "auth/token/lookup-self",
        "n/auth/token/lookup-self",
        "sys/policy/default",
        "identity/entity/id",
        "cubbyhole/a/b",
        "totp/code/a",
    ] {
        let (project, name) = path.rsplit_once('/').unwrap();
        desk.write(".conclave.hcl", &format!("project = {project:?}\nenvironment = {name:?}"));
        let select = format!("use {project}");
        for command in
            ["run -- env", "export", "set A=1", "edit", "import file", "share id", &select]
        {
            desk.fails(
                &format!("EDITOR=cat VAULT_TOKEN=$ROOT conclave {command}"),
                "not a KV secret",
            );
        }
    }
}

#[test]
fn surprises_in_a_project_are_named() {
    let desk = Desk::start();
    desk.put("shop/dev", &json!({"PORT": "80", "A": "${ref:#PORT}", "B": "${ref:secret/x#B}"}));
    desk.write(".conclave.dev.env", "PORT=1");
    desk.fails("conclave export -references=secret/x", "secret/shop/dev#B: reading secret/x");
    desk.fails("HOME=$PWD/nobody conclave run -- true", "you are not logged in");
    for (line, expected) in [
        ("run -- true", "file overrides PORT"),
        ("run -env T=auth/token/lookup-self#id -- true", "gives the command your token"),
        ("share A", "not resolved"),
        ("unwrap -field=data $(conclave share -references=self A)", "map[A:80]"),
        ("set -e prod A=1", "new environment"),
        ("use shop -e prod; conclave run -- true", "selects secret/shop/prod"),
    ] {
        let output = desk.ok(&format!("exec 2>&1; conclave {line}"));
        assert!(output.contains(expected), "{line}: {output}");
    }
    desk.ok("export VAULT_TOKEN=$ROOT; conclave project create web; conclave use web");
    desk.fails("conclave set -token=$ROOT -e prd A=1", "no environment \"prd\"");
    let reader =
        desk.ok("conclave token create -token=$ROOT -policy=project.web.read -field=token");
    desk.fails(&format!("EDITOR=echo conclave edit -token={reader}"), "may only read");
}
