//! The Windows CLI and agent under Wine, against a Linux node.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};

use conclave_e2e::run;
use conclave_testkit::{Signal, free_port, program, signal, wait_until};
use serde_json::json;

use super::wine::Wine;

#[test]
#[ignore = "platforms: it builds the CLI for Wine"]
fn the_cli_and_the_agent_run_under_wine() {
    let cli = super::cross_built("conclave.exe");
    let _ = ["wine", "x86_64-w64-mingw32-gcc", "expect"].map(program);
    if !super::is_isolated() {
        return super::run_isolated("platforms::windows::the_cli_and_the_agent_run_under_wine");
    }
    let wine = Wine::start(&cli);
    set_key(&wine, "größe 100%");
    let token_file = log_in(&wine);
    run_commands(&wine);
    end_process_trees(&wine);
    render_templates(&wine, &token_file);
    refuse_what_windows_lacks(&wine);
}

/// Types a password at the prompt. Returns the token's file, relative to `C:\work`.
fn log_in(wine: &Wine) -> String {
    let api = wine.cluster.api();
    let policy = r#"path "secret/*" { capabilities = ["read"] }"#;
    api.post("sys/policies/acl/ci", json!({"policy": policy}));
    api.post("sys/auth/userpass", json!({"type": "userpass"}));
    api.post("auth/userpass/users/ci", json!({"password": "pässword", "policies": "ci"}));
    let script = r#"set timeout 60
        spawn wine conclave.exe login -method=userpass username=ci
        expect timeout { exit 1 } hidden
        # Wine takes over the Linux terminal only when the program starts to read.
        while {![string match "* -icanon *" [exec stty -a -F $spawn_out(slave,name)]]} { sleep 0.1 }
        send "p\u00e4sswordx\177\r"
        expect timeout { exit 1 } eof
        exit [lindex [wait] 3]"#;
    let screen = run(wine.linux("expect").args(["-c", script]));
    assert!(!screen.contains("ässword"), "{screen}");
    let profile = run(wine.linux("wine").args(["cmd", "/c", "echo %USERPROFILE%"]));
    let file = profile.replace("C:", "..").replace('\\', "/") + "/.vault-token";
    assert!(is_private(&wine.path(&file)));
    file
}

fn run_commands(wine: &Wine) {
    // A batch file is found without its extension, and an exit code keeps all its bits.
    wine.write("../windows/build.cmd", "@if defined KEY exit %1\n");
    wine.write(
        "job.cmd",
        "@conclave run -env secret/ci -- build 3072\n@echo %ERRORLEVEL%\n@exit 0\n",
    );
    assert_eq!(run(wine.linux("wine").args(["cmd", "/c", "job.cmd"])), "3072");
    // The inner command prints its variable, because `cmd.exe` would change the encoding.
    let print = "agent -config=print.hcl";
    let template = r#"template { contents = "{{ env `KEY` }}" destination = "key.txt" }"#;
    wine.write("print.hcl", &format!("exit_after_auth = true\n{AUTO_AUTH}\n{template}"));
    wine.write("token", wine.cluster.root_token());
    run(&mut wine.cli(&format!("run -env KEY=secret/ci#key -- conclave {print}")));
    assert_eq!(wine.read("key.txt"), "größe 100%");
    set_key(wine, "first");
    assert_eq!(run(&mut wine.cli("run -mask -env KEY=secret/ci#key -- cmd /c echo %KEY%")), "***");
    assert_eq!(fail(&mut wine.cli("run -env secret/ci -- missing")).0, 127);
    let (_, error) = fail(&mut wine.cli("run -env secret/ci -env KEY=secret/ci#key -- cmd"));
    assert!(error.contains("KEY and key are one variable"), "{error}");
}

/// The command starts a server in the background, whose port shows whether it is alive.
fn end_process_trees(wine: &Wine) {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()));
    // A connection that outlived its server would keep Wine, unlike Windows, from binding the port.
    let listening = format!(":{:04X} 00000000:0000 0A", address.port());
    let is_up = || std::fs::read_to_string("/proc/net/tcp").unwrap().contains(&listening);
    let listener = format!("listener \"tcp\" {{ address = \"{address}\" tls_disable = true }}");
    wine.write("server.hcl", &format!("api_proxy {{}}\n{listener}"));
    let script =
        "@start /b conclave proxy -config=server.hcl\n@echo %key%>started\n@set /p line=\n";
    wine.write("serve.cmd", &format!("{script}@exit 5\n"));
    let template =
        r#"env_template "key" { contents = "{{ (secret `secret/data/ci`).Data.data.key }}" }"#;
    wine.write(
        "exec.hcl",
        &format!("{AUTO_AUTH}\n{template}\nexec {{ command = [\"call serve.cmd\"] }}"),
    );
    let (plain, watch) =
        (r"run -env secret/ci -- .\serve", r"run -watch -env secret/ci -- .\serve");
    let agent = "agent -config=exec.hcl";
    let cases = [plain, watch, agent].into_iter().flat_map(|it| [(it, false), (it, true)]);
    for (index, (arguments, is_killed)) in cases.enumerate() {
        let mut process = wine.cli(arguments).stdin(Stdio::piped()).spawn().unwrap();
        wait_until("the server", is_up);
        if arguments != plain {
            let key = format!("key-{index}-");
            set_key(wine, &key);
            wait_until("a restart", || wine.read("started") == key && is_up());
        }
        // The command exits when its input is closed.
        let _input = process.stdin.take().filter(|_| is_killed);
        if is_killed {
            process.kill().unwrap();
        }
        assert_eq!(process.wait().unwrap().code(), (!is_killed).then_some(5), "{arguments}");
        wait_until("the end of the server", || !is_up());
    }
}

fn render_templates(wine: &Wine, token_file: &str) {
    let config = r#"
        template_config { static_secret_render_interval = "1s" }
        template {
          contents = "{{ (secret `secret/data/ci`).Data.data.key }}"
          destination = "C:\\work\\out\\private.txt"
          perms = "0600"
          command = "type out\\private.txt > \"a copy.txt\""
        }
        template {
          contents = "{{ (secret `secret/data/ci`).Data.data.key }}"
          destination = "key.txt"
        }
        template {
          contents = "{{ sprig_dateInZone `15:04` 0 `Asia/Tokyo` }} {{ sprig_osDir `C:\\a\\..\\b\\c` }}"
          destination = "out/public.txt"
          exec { command = ["C:\\work\\my hook.cmd"] }
        }"#;
    let auth = AUTO_AUTH.replace("\"token\"", &format!("{token_file:?}"));
    wine.write("agent.hcl", &format!("log_file = \"agent.log\"\n{auth}{config}"));
    wine.write("my hook.cmd", "@echo ran> hook.txt\n");
    // Without `perms`, a file keeps its ACL.
    std::fs::set_permissions(wine.path("key.txt"), PermissionsExt::from_mode(0o600)).unwrap();
    let mut agent = wine.cli("agent -config=agent.hcl").spawn().unwrap();
    for key in ["second", "third"] {
        set_key(wine, key);
        wait_until(key, || ["a copy.txt", "key.txt"].iter().all(|it| wine.read(it) == key));
    }
    assert_eq!(wine.read("out/public.txt"), r"09:00 C:\b");
    wait_until("the hook", || wine.read("hook.txt") == "ran");
    let files = ["out/private.txt", "key.txt", "agent.log", "out/public.txt"];
    assert_eq!(files.map(|file| is_private(&wine.path(file))), [true, true, true, false]);
    // Wine turns this into Ctrl-C.
    signal(agent.id(), Signal::INT).unwrap();
    assert!(agent.wait().unwrap().success());
    assert!(wine.read("agent.log").contains("shutting down"));
}

fn refuse_what_windows_lacks(wine: &Wine) {
    let owned = r#"template { contents = "a" destination = "b" user = "0" }"#;
    wine.write("owner.hcl", &format!("{AUTO_AUTH}\n{owned}"));
    wine.write("socket.hcl", "api_proxy {}\nlistener \"unix\" { address = \"socket\" }");
    for arguments in [
        "run -file KEY=secret/ci#key -- cmd",
        "agent -config=owner.hcl",
        "proxy -config=socket.hcl",
        "status -address=unix:///socket",
        "server -config=none.hcl",
        "server -dev",
    ] {
        let (_, error) = fail(&mut wine.cli(arguments));
        assert!(error.contains("not available on Windows"), "{arguments}: {error}");
    }
    // The stored token is unchanged.
    run(&mut wine.cli("kv get secret/ci"));
}

fn set_key(wine: &Wine, value: &str) {
    wine.cluster.api().post("secret/data/ci", json!({"data": {"key": value}}));
}

/// Wine stores an ACL as a Unix mode, in which the group has the owner's rights.
fn is_private(file: &Path) -> bool {
    file.metadata().unwrap().permissions().mode() & 0o007 == 0
}

/// Returns the exit code and standard error.
fn fail(command: &mut Command) -> (i32, String) {
    let output = command.output().unwrap();
    assert!(!output.status.success(), "{command:?}");
    (output.status.code().unwrap(), String::from_utf8_lossy(&output.stderr).into_owned())
}

const AUTO_AUTH: &str =
    r#"auto_auth { method "token_file" { config = { token_file_path = "token" } } }"#;
