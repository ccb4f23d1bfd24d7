//! `set`, `edit`, `import` and `export`.

use super::*;

#[test]
#[ignore = "needs script"]
fn values_are_prompted_for_without_echo() {
    let desk = Desk::start();
    let pasted = format!("canary\n{}\nend", "x".repeat(5000));
    for (line, keys, code, expected) in [
        ("conclave set NEW", "x\x15 canaryé\x7f\r", 0, " canary"),
        ("conclave set NEW", "half\x03", 1, " canary"),
        ("conclave set NEW", "\r", 1, " canary"),
        ("conclave set secret/shop/dev NEW", &format!("{pasted}\n"), 0, &pasted),
        ("conclave kv patch secret/shop/dev NEW=-", "canary\r\x04", 0, "canary"),
    ] {
        assert_eq!(desk.terminal(line).on("hidden): ", keys).exit_code(), Some(code), "{line}");
        assert_eq!(desk.get("shop/dev"), json!({"KEY": "canary", "PORT": "80", "NEW": expected}));
    }
}

#[test]
fn set_and_import_keep_other_keys_and_concurrent_writes() {
    let desk = Desk::start();
    desk.ok("for key in A B C D; do echo $key | conclave set -e qa $key & done; wait");
    let saved = desk.ok("conclave export | conclave import -e qa -; conclave set -e qa -remove=D");
    assert_eq!(saved, "Saved secret/shop/qa: added KEY, PORT\nSaved secret/shop/qa: removed D");
    desk.ok("echo A=1 > file; conclave import -dry-run secret/shop/qa file");
    for (arguments, expected) in [
        ("-e qa KEY canary", "one KEY"),
        ("-e qa A=1 A=2", "more than once"),
        ("-e qa A=@canary", r"A=\@"),
        ("-e qa A=1 -remove=TYPO", "no key"),
        ("-e qa secret/shop/dev A=1", "not both"),
        ("-e ../qa A=1", "environment must be"),
    ] {
        desk.fails(&format!("conclave set {arguments}"), expected);
    }
    let expected = json!({"A": "A", "B": "B", "C": "C", "KEY": "canary", "PORT": "80"});
    assert_eq!(desk.get("shop/qa"), expected);
}

#[test]
#[ignore = "needs script"]
fn an_edit_survives_a_syntax_error_and_a_conflict() {
    let desk = Desk::start();
    desk.write(
        "editor",
        r#"echo "$1" >> runs; stat -fc %T "$1" > filesystem
        case $(wc -l < runs) in
        1) sed -i s/80/81/ "$1"; echo "MINE='canary" >> "$1"; conclave set PORT=82 THEIRS=1;;
        2) sed -i "\$s/\$/'/" "$1";;
        esac"#,
    );
    let mut terminal = desk.terminal("env EDITOR='sh editor' conclave edit");
    terminal.on("line 4", "").on("again? ", "\n").on("also changed [\"PORT\"]", "");
    assert_eq!(desk.get("shop/dev")["PORT"], "82");
    assert_eq!(terminal.on("again? ", "y\n").exit_code(), Some(0));
    let expected = json!({"KEY": "canary", "PORT": "81", "MINE": "canary", "THEIRS": "1"});
    assert_eq!(desk.get("shop/dev"), expected);
    assert_eq!(desk.ok("test ! -e $(dirname $(head -1 runs)); cat filesystem"), "tmpfs");

    desk.fails("EDITOR=false conclave edit", "nothing was saved");
    desk.fails("EDITOR='sed -i d' conclave edit", "no keys");
    desk.fails("EDITOR='sed -i s/PORT=/x/' conclave edit -draft-dir=.", "draft is kept");
    desk.ok("grep x.81 conclave-edit-*/secret.env");

    desk.ok(r#"echo '{"a": 1.10, "b": ["old"]}' | conclave import -e qa -"#);
    desk.ok("EDITOR='sed -i s/old/new/' conclave kv edit secret/shop/qa");
    assert_eq!(desk.ok("conclave export -e qa"), "a='1.10'\nb='[\"new\"]'");
}
