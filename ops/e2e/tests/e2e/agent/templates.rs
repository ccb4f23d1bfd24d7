//! What templates render, and how their files are written.

use super::*;

#[test]
#[ignore = "needs vault"]
fn templates_render_byte_for_byte_as_with_vault_agent() {
    let cluster = cluster(1);
    cluster.api().post("sys/mounts/kv", json!({"type": "kv"}));
    cluster.api().post("kv/flat", json!({"api-key": "a\"b\\c", "region": "Zürich", "count": 3}));
    put(&cluster, "team/b", json!({"id": 2}));
    put(&cluster, "team/a", json!({"id": 1}));
    put(&cluster, "app", json!({"user": "old"}));
    let app = json!({
        "user": "ada", "password": "p<a>&'s\" é/+=", "port": 5432, "zero": 0, "ratio": 0.25,
        "big": 9007199254740993_u64, "tls": true, "nothing": null, "hosts": ["a", "b"],
        "keystore": "/u3+7QAAgP8=", "pem": "first\n\nthird\n",
        "nested": {"a key": {"deep": []}, "empty": {}, "rows": [{"n": 1, "m": 2}, {"n": 3}]},
    });
    put(&cluster, "app", app);

    let mut config = format!("{AUTH}exit_after_auth = true\n");
    config += "template_config { exit_on_retry_failure = true }\n";
    let delimiters = "left_delimiter = \"[[\"\nright_delimiter = \"]]\"\nperms = 0440";
    config += &template("out/delimiters", "{{ a }}\r\n[[ env `STAGE` ]]", delimiters);
    let latin1 =
        b"Gr\xfc\xdfe {{/* \xe9 */}}{{ printf `%s\r\n%x` `\xe9` `\xe9\xf4\x8f\xbf\xbf` }}\xff";
    fs::write(cluster.directory().join("latin1"), latin1).unwrap();
    config += "template {\nsource = \"../latin1\"\ndestination = \"out/latin1\"\n}\n";
    let mut names = vec!["delimiters", "extra", "latin1"];
    for case in include_str!("templates.txt").split("=== ").skip(1) {
        let (name, contents) = case.split_once('\n').unwrap();
        config += &template(&format!("out/{name}"), contents, "");
        names.push(name);
    }
    let agents = [program("vault"), built("conclave")].map(|program| {
        let mut agent = Agent::new(&cluster, &program, "agent", &config).spawn();
        assert_eq!(agent.exit_code(), 0);
        agent
    });
    assert!(names.len() > 30);
    let differences = names.iter().map(|name| format!("out/{name}")).filter_map(|name| {
        let [theirs, ours] = agents.each_ref().map(|agent| {
            format!(
                "{:o} {}",
                agent.mode(&name),
                fs::read(agent.path(&name)).unwrap().escape_ascii()
            )
        });
        let [theirs, ours] = [&theirs, &ours].map(|text| text.split("\\n").chain(["(end)"]));
        let (theirs, ours) = theirs.zip(ours).find(|(theirs, ours)| theirs != ours)?;
        Some(format!("{name}\n   vault: {theirs}\nconclave: {ours}\n"))
    });
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "{differences}");
}

#[test]
fn a_change_runs_the_command_and_an_error_keeps_the_last_good_file() {
    let cluster = cluster(1);
    put(&cluster, "app", json!({"key": "one"}));
    let contents = "\n{{- (secret `secret/app`).Data.data.key }}";
    let settings = "error_on_missing_key = true\nbackup = true\nperms = \"0600\"\ncommand = \"cat a b >> ran\"";
    let config = [
        AUTH,
        "template_config { static_secret_render_interval = \"300ms\" }\n",
        &template("a", contents, settings),
        &template("b", contents, settings),
        &template("waits", contents, "wait = \"1h\""),
    ];
    let agent = Agent::start(&cluster, &config.concat());
    agent.expect("ran", "oneone");

    put(&cluster, "app", json!({"other": "x"}));
    agent.expect("output", "template a:2: map has no entry for key \"key\"");
    assert_eq!(agent.read("a"), "one");

    let opened = File::open(agent.path("a")).unwrap();
    put(&cluster, "app", json!({"key": "two"}));
    assert_eq!(agent.expect("ran", "twotwo"), "oneonetwotwo");
    assert_eq!(std::io::read_to_string(opened).unwrap(), "one", "the file was changed in place");
    assert_eq!([agent.read("a.bak"), agent.read("waits")], ["one", "one"]);
    assert_eq!([agent.mode("a"), agent.mode("a.bak")], [0o600, 0o600]);

    fs::remove_file(agent.path("b")).unwrap();
    agent.expect("b", "two");
}

#[test]
fn sighup_rereads_a_source_unless_it_is_invalid() {
    let cluster = cluster(1);
    put(&cluster, "app", json!({"key": "one"}));
    let config = format!("{AUTH}\ntemplate {{ source = \"source\" destination = \"a\" }}");
    let agent = Agent::new(&cluster, &conclave_testkit::built("conclave"), "agent", &config);
    fs::write(agent.path("source"), "first").unwrap();
    let agent = agent.spawn();
    agent.expect("a", "first");

    fs::write(agent.path("source"), "{{ (secret `secret/app`).Data.data.key }}").unwrap();
    agent.signal(Signal::HUP);
    agent.expect("a", "one");

    fs::write(agent.path("source"), "{{ if }}").unwrap();
    put(&cluster, "app", json!({"key": "two"}));
    agent.signal(Signal::HUP);
    agent.expect("output", "keeping the previous template");
    agent.expect("a", "two");
}

#[test]
fn the_agent_rides_out_a_sealed_cluster() {
    let cluster = cluster(1);
    put(&cluster, "app", json!({"key": "one"}));
    let config = AUTH.to_owned() + &template("a", "{{ (secret `secret/app`).Data.data.key }}", "");
    let running = Agent::start(&cluster, &config);
    running.expect("a", "one");

    cluster.api().post("sys/seal", Value::Null);
    running.signal(Signal::HUP);
    let starting = Agent::start(&cluster, &config);
    running.expect("output", "cannot refresh secret/app");
    starting.expect("output", "authentication failed");
    assert_eq!(running.read("a"), "one");

    for key in cluster.unseal_keys() {
        cluster.api().post("sys/unseal", json!({"key": key}));
    }
    put(&cluster, "app", json!({"key": "two"}));
    running.expect("a", "two");
    starting.expect("a", "two");
}

#[test]
fn modes_and_durations_take_the_forms_that_vault_accepts() {
    let cluster = cluster(1);
    let config = [
        AUTH,
        "exit_after_auth = true\ntemplate_config { static_secret_render_interval = \"1d\" }\n",
        &template("number", "x", "perms = 640"),
        &template("setgid", "x", "perms = \"2660\""),
        &template("link", "x", ""),
    ];
    let agent = Agent::new(&cluster, &built("conclave"), "agent", &config.concat());
    let private = tempfile::NamedTempFile::new_in(cluster.directory()).unwrap();
    std::os::unix::fs::symlink(&private, agent.path("link")).unwrap();
    let mut agent = agent.spawn();
    assert_eq!(agent.exit_code(), 0);
    assert_eq!(["number", "setgid", "link"].map(|name| agent.mode(name)), [0o640, 0o660, 0o600]);
}
