//! `conclave help TOPIC`, without a server and outside the source tree.

use std::process::Command;

use conclave_e2e::{built, run};

#[test]
fn a_command_keeps_its_help() {
    for (line, usage) in
        [("", "conclave [OPTIONS]"), ("audit", "conclave audit"), ("kv get", "conclave kv get")]
    {
        assert!(run(&mut help(line)).contains(&format!("Usage: {usage}")), "{line}");
    }
    assert!(run(&mut help("operate/audit")).starts_with("Audit"));
}

#[test]
fn a_section_has_its_subsections_and_several_names() {
    let section = run(&mut help("operate/sealing rekey"));
    assert!(section.starts_with("Rekey\n=====\n") && section.contains("\nLost rekey response\n"));
    assert!(!section.contains("\nKey rotation\n"), "{section}");
    for line in ["sealing rekey", "sealing#rekey", "docs/operate/sealing.md#rekey"] {
        assert_eq!(run(&mut help(line)), section, "{line}");
    }
    assert!(run(&mut help("sealing Lost rekey response")).starts_with("Lost rekey response\n"));
}

#[test]
fn commands_can_be_pasted_and_output_tables_and_links_are_laid_out() {
    let page = run(&mut help("lost-administrator"));
    let example = "\n\n# On conclave-1\nsudo conclaved recover-admin anna\n\n  | Share 1 of 2";
    assert!(page.contains(example) && !page.contains("<!--"), "{page}");
    assert!(page.contains("\n - Enough recovery shares"), "{page}");
    assert!(page.lines().all(|line| line.chars().count() <= 100), "{page}");

    let index = run(&mut help("runbooks"));
    assert!(index.contains("\n  Runbook: A node is lost [2]\n  Topic: `lost-node`\n"), "{index}");
    assert!(index.contains("\n[2] conclave help runbooks/lost-node\n"), "{index}");
    assert!(run(&mut help("keys")).contains("\nPicture: The seal key"));
}

#[test]
fn a_wrong_name_is_refused_with_the_choices() {
    for (line, choice) in [
        ("kubernetes", "conclave help operate/kubernetes\n"),
        ("seeling", "conclave help operate/sealing\n"),
        ("sealing nothing", "\n  rekey\n"),
        ("search", "specify the words"),
        ("search zzzzqq", "no section"),
    ] {
        let output = help(line).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{line}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(choice), "{output:?}");
    }
}

#[test]
fn a_search_finds_headings_first_and_also_fields_and_flags() {
    let found = run(&mut help("search lost rekey response"));
    assert!(found.starts_with("conclave help operate/sealing lost-rekey-response\n"), "{found}");
    assert!(run(&mut help("search delete_version_after")).contains("reference/routes/secret "));
    assert!(run(&mut help("search -keep-seal")).contains("reference/commands/conclave "));
}

fn help(line: &str) -> Command {
    let mut command = Command::new(built("conclave"));
    command.env_clear().current_dir("/").arg("help").args(line.split_whitespace());
    command
}
