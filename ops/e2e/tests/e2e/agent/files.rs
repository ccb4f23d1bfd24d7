//! Destinations, commands and paths of templates.

use std::os::unix::fs::FileTypeExt;

use super::*;

fn agent(cluster: &Cluster, templates: &[String]) -> Agent {
    Agent::new(cluster, &built("conclave"), "agent", &(AUTH.to_owned() + &templates.concat()))
}

#[test]
#[ignore = "needs vault"]
fn files_and_commands_behave_as_with_vault() {
    let cluster = cluster(1);
    put(&cluster, "shop", json!({"key": "value", "odd-key": "other"}));
    put(&cluster, "two%20words", json!({"key": "value"}));
    a_failing_command_is_only_logged(&cluster);
    templates_and_commands_get_the_address(&cluster);
    output_goes_to_devices(&cluster);
    a_template_in_latin_1_is_copied(&cluster);
    paths_are_cleaned_and_decoded(&cluster);
    a_generated_configuration_runs(&cluster);
}

fn a_failing_command_is_only_logged(cluster: &Cluster) {
    let templates = [
        template("a", "1", r#"command = "false canary-argument""#),
        template("b", "1", r#"exec { command = "sleep 100" timeout = "50ms" }"#),
        template("c", "1", r#"command = "./absent""#),
        "template_config { exit_on_retry_failure = true }".into(),
    ];
    let mut agent = agent(cluster, &templates);
    agent.run_once();
    let log = agent.read("output");
    assert!(["command failed", "timed out", "cannot start"].iter().all(|it| log.contains(it)));
    assert!(!log.contains("canary"));
}

fn templates_and_commands_get_the_address(cluster: &Cluster) {
    let cli = format!("{:?} kv get -field=key secret/shop > read", built("conclave"));
    let command = format!("command = {}", json!(format!("VAULT_TOKEN=$(cat ../token) {cli}")));
    fs::write(cluster.directory().join("token"), cluster.root_token()).unwrap();
    let mut agent = agent(cluster, &[template("out", "{{ env `VAULT_ADDR` }}", &command)]);
    agent.run_once();
    assert_eq!([agent.read("out"), agent.read("read")], [cluster.api().address, "value".into()]);
}

fn output_goes_to_devices(cluster: &Cluster) {
    let templates = [
        template("/dev/null", "x{{ `kept` | writeToFile `a` `` `` `600` }}", "backup = true"),
        template("/dev/stdout", "printed\n", r#"perms = "0600""#),
        template("b", "{{ `appended\n` | writeToFile `/dev/fd/2` `` `` `600` `append` }}", ""),
        "log_level = \"error\"".into(),
    ];
    let mut agent = agent(cluster, &templates);
    agent.run_once();
    assert_eq!([agent.read("a"), agent.read("output")], ["kept", "printed\nappended\n"]);
    assert!(Path::new("/dev/null").metadata().unwrap().file_type().is_char_device());
}

fn a_template_in_latin_1_is_copied(cluster: &Cluster) {
    let mut agent = agent(cluster, &[r#"template { source = "in" destination = "out" }"#.into()]);
    fs::write(agent.path("in"), b"# caf\xe9\n{{ print 1 }}\xa7").unwrap();
    agent.run_once();
    assert_eq!(fs::read(agent.path("out")).unwrap(), b"# caf\xe9\n1\xa7");
}

fn paths_are_cleaned_and_decoded(cluster: &Cluster) {
    let paths = [
        "secret/data//shop",
        "//secret//shop/",
        "secret/./other/../shop",
        "secret/shop/?version=1#comment",
        "secret/two%20words",
        "secret/two words",
    ];
    let reads = paths.map(|path| format!("{{{{ (secret `{path}`).Data.data.key }}}} ")).concat();
    let contents = reads + "{{ secrets `secret//other/..` }}";
    let config = AUTH.to_owned() + &template("out", &contents, "");
    for program in [program("vault"), built("conclave")] {
        let mut agent = Agent::new(cluster, &program, "agent", &config);
        agent.run_once();
        assert_eq!(agent.read("out"), "value ".repeat(paths.len()) + "[shop two words]");
    }
}

fn a_generated_configuration_runs(cluster: &Cluster) {
    let home = cluster.directory();
    fs::write(home.join(".vault-token"), cluster.root_token()).unwrap();
    let generate =
        ["agent", "generate-config", "-type=env-template", "-path=secret/*", "-exec=env"];
    run(cluster.cli(&generate).current_dir(home).env("HOME", home));
    let variables = run(cluster.cli(&["agent", "-config=agent.hcl"]).current_dir(home));
    for expected in ["SHOP_KEY=value", "SHOP_ODD_KEY=other", "TWO_WORDS_KEY=value"] {
        assert!(variables.lines().any(|line| line == expected), "{expected}");
    }
}
