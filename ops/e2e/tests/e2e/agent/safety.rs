//! Secrets stay out of the log, and files stay where they were configured.

use std::os::unix::fs::symlink;

use super::*;

#[test]
fn no_error_prints_a_secret() {
    let cluster = cluster(1);
    put(&cluster, "app", json!({"key": "canary-value"}));
    let with_key = |action| {
        format!(
            "{{{{ with (secret `secret/app`).Data.data.key }}}}{{{{ . }}}}{{{{ {action} }}}}{{{{ end }}}}"
        )
    };
    let file = |action, settings| template("out", &with_key(action), settings);
    let exec = |action| {
        let variable = format!("env_template \"KEY\" {{ contents = {:?} }}", with_key(action));
        variable + "\nexec { command = [\"./absent\", \"canary-argument\"] }"
    };
    for (config, expected) in [
        (file("parseJSON .", ""), "template out:1: parseJSON"),
        (file(".field", ""), "has no field"),
        (file("secret `secret/denied` (print `key=` .)", ""), "permission denied"),
        (file("secret `secret/absent`", ""), "template out:1: secret/absent"),
        (file("writeToFile (print `agent.hcl/` .) `` `` `600` .", ""), "writeToFile"),
        (template("agent.hcl/out", &with_key("1"), ""), "cannot write agent.hcl/out"),
        (exec("1"), "cannot run the exec command"),
        (exec("base64Decode `AA==`"), "null byte"),
        ("exit_after_auth = \"canary\"".into(), "must be true or false"),
    ] {
        let strict = "log_level = \"trace\"\nvault { retry { num_retries = 1 } }\n\
                      template_config { exit_on_retry_failure = true }\n";
        let mut agent = Agent::start(&cluster, &[AUTH, strict, &config].concat());
        assert_eq!(agent.exit_code(), 1);
        let (output, token) = (agent.read("output"), agent.read("token"));
        assert!(output.contains(expected), "{expected}");
        assert!(!output.contains("canary") && (token.is_empty() || !output.contains(&token)));
    }
    fs::write(cluster.directory().join("secret-id"), "canary-wrong").unwrap();
    let mut agent =
        Agent::start(&cluster, &AUTH.replacen("config", "exit_on_err = true config", 1));
    assert_eq!(agent.exit_code(), 1);
    assert!(!agent.expect("output", "authentication failed").contains("canary"));
}

#[test]
fn symbolic_links_lead_nowhere() {
    let cluster = cluster(1);
    let sandbox = "sandbox_path = \"box\"";
    let config = [
        AUTH,
        &template("out", "new{{ writeToFile `extra` `` `` `600` `new` }}", "backup = true"),
        &template("inside", "{{ file `box/file` }}", sandbox),
        &template("link", "{{ file `box/up/private` }}", sandbox),
        &template("dots", "{{ file `box/../private` }}", sandbox),
        &template("write", "{{ writeToFile `box/up/private` `` `` `600` `new` }}", sandbox),
    ];
    let agent = Agent::new(&cluster, &built("conclave"), "agent", &config.concat());
    fs::create_dir(agent.path("box")).unwrap();
    fs::write(agent.path("box/file"), "public").unwrap();
    fs::write(agent.path("private"), "private").unwrap();
    symlink("..", agent.path("box/up")).unwrap();
    for name in ["out", "extra", "token"] {
        symlink("private", agent.path(name)).unwrap();
    }
    let agent = agent.spawn();
    agent.next("token", "private");
    for (name, contents) in [("out", "new"), ("extra", "new"), ("inside", "public")] {
        agent.expect(name, contents);
    }
    for call in ["link:1: file", "dots:1: file", "write:1: writeToFile"] {
        agent.expect("output", &format!("template {call}: the path is outside sandbox_path"));
    }
    symlink("../private", agent.path("box/swap")).unwrap();
    fs::rename(agent.path("box/swap"), agent.path("box/file")).unwrap();
    agent.expect("output", "cannot refresh file: the path is outside sandbox_path");
    assert_eq!(
        ["private", "inside", "out.bak"].map(|it| agent.read(it)),
        ["private", "public", ""]
    );
}
