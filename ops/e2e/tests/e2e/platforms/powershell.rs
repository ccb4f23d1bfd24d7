//! The manual's PowerShell commands, with PowerShell for Linux.

use std::fs;

use conclave_e2e::{Cluster, built, repository, run};
use conclave_testkit::program;
use serde_json::json;

#[test]
#[ignore = "platforms: it installs PowerShell"]
fn powershell_gets_secrets_unchanged() {
    let pwsh = program("pwsh");
    if !super::is_isolated() {
        return super::run_isolated("platforms::powershell::powershell_gets_secrets_unchanged");
    }
    let cluster = Cluster::start(1);
    let script = |text: &str| {
        fs::write(cluster.directory().join("test.ps1"), text).unwrap();
        let mut command = cluster.command(&pwsh);
        command.envs([("POWERSHELL_TELEMETRY_OPTOUT", "1"), ("POWERSHELL_UPDATECHECK", "Off")]);
        command.env("DOTNET_SYSTEM_GLOBALIZATION_INVARIANT", "1");
        let (cli, own) = (built(""), pwsh.with_file_name(""));
        command.env("PATH", format!("{}:{}:/usr/bin:/bin", cli.display(), own.display()));
        command.args(["-NoProfile", "-File", "test.ps1"]);
        command
    };
    let value = String::from_iter((1..=0xff_u8).map(char::from)) + "$(exit 9) `n “‘😀’” \r\n.";
    cluster.api().post("secret/data/ci", json!({"data": {"api_key": value}}));
    let manual = fs::read_to_string(repository("docs/use/run.md")).unwrap();
    let blocks = manual.split("```powershell\n").skip(1).filter_map(|it| it.split("```").next());
    let [with_run, with_export] = Vec::from_iter(blocks)[..] else {
        panic!("expected two recipes")
    };
    let file = cluster.directory().join("value");
    let save = |name| format!("[IO.File]::WriteAllText('{}', $env:{name})\n", file.display());

    fs::write(cluster.directory().join("deploy.ps1"), save("API_KEY") + "exit 7").unwrap();
    let output = script(with_run).output().unwrap();
    assert_eq!(output.status.code(), Some(7), "{output:?}");
    assert_eq!(fs::read_to_string(&file).unwrap(), value);

    fs::remove_file(&file).unwrap();
    run(&mut script(&(with_export.to_owned() + &save("api_key"))));
    assert_eq!(fs::read_to_string(&file).unwrap(), value);
}
