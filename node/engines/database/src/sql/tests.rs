use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::Dialect::{Mysql, Postgres};
use super::*;

fn fill(dialect: Dialect, script: &str, name: &str, password: &str) -> Result<String, String> {
    let values = Values {
        name,
        folds_name: false,
        password: Some(password),
        expiration: Some("2030-01-02 03:04:05"),
    };
    render(script, dialect, values).map(|statements| statements.join(" | "))
}

#[test]
fn values_are_escaped_for_their_place() {
    let cases = [
        (Postgres, r#"ROLE "{{name}}" '{{name}}'"#, r#"ROLE "o'""`;" 'o''"`;'"#),
        (Postgres, r#"ROLE {{ name }}, "{{username}}_x""#, r#"ROLE "o'""`;", "o'""`;_x""#),
        (Postgres, "P '{{password}}' e'{{password}}'", r"P  E'p\\''' e'p\\'''"),
        (Postgres, "P $a${{password}}$a$ {{expiration}}", r"P $a$p\'$a$ '2030-01-02 03:04:05'"),
        (Mysql, "'{{name}}'@'%' {{name}} `{{name}}`", r#"'o''"`;'@'%' `o'"``;` `o'"``;`"#),
        (Mysql, r#"BY '{{password}}' "{{password}}""#, r#"BY 'p\\''' "p\\'""#),
        (Mysql, "/*!50700 '{{password}}' */ '{{other}}'", r"/*!50700 'p\\''' */ '{{other}}'"),
    ];
    for (dialect, script, expected) in cases {
        assert_eq!(fill(dialect, script, "o'\"`;", r"p\'").unwrap(), expected);
    }
}

#[test]
fn only_semicolons_outside_quotes_and_comments_end_a_statement() {
    let cases = [
        (Postgres, "a ';' \";\"; -- it's {{name}};\r\n b;;", "a ';' \";\" | b"),
        (
            Postgres,
            "DO $x$ a; $$ b; $x$; /* ; /* ' */ ; */ c$$d; $1",
            "DO $x$ a; $$ b; $x$ | c$$d | $1",
        ),
        (Postgres, r"a '\'; b E'\';'", r"a '\' | b E'\';'"),
        (Mysql, "a '\\';' `;`; # it's\n b--1; -- '", "a '\\';' `;` | b--1"),
    ];
    for (dialect, script, expected) in cases {
        assert_eq!(fill(dialect, script, "n", "p").unwrap(), expected);
    }
    assert_eq!(fill(Postgres, "a 'b", "n", "p").unwrap_err(), UNCLOSED);
}

#[test]
fn text_that_may_be_parsed_again_takes_only_values_that_need_no_escaping() {
    let block = r#"DO $$ BEGIN EXECUTE 'CREATE ROLE "{{name}}" PASSWORD ''{{password}}'''; END $$"#;
    assert_eq!(
        fill(Postgres, block, "v-Jo Li", "a$;b").unwrap(),
        r#"DO $$ BEGIN EXECUTE 'CREATE ROLE "v-Jo Li" PASSWORD ''a$;b'''; END $$"#
    );
    for (dialect, script, name, password) in [
        (Postgres, block, "o'; DROP--", "p"),
        (Postgres, block, "a$x$", "p"),
        (Postgres, block, "n", "a$$b"),
        (Postgres, block, "n", "a'b"),
        (Postgres, "DO $$ EXECUTE 'CREATE ROLE {{name}}' $$", "a SUPERUSER", "p"),
        (Postgres, "CREATE SCHEMA s_{{name}}", "a; b", "p"),
        (Postgres, "SELECT '{{name}}'", "a\0", "p"),
        (Mysql, "PREPARE s FROM 'DROP USER ''{{name}}'''", "a\\", "p"),
    ] {
        let error = fill(dialect, script, name, password).unwrap_err();
        assert!(error.contains("username") || error.contains("password"), "{error}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn any_script_renders_or_is_refused(script in r#"(['"`\\$;#*/{}é\n-]|\{\{name\}\}){0,24}"#) {
        for dialect in [Postgres, Mysql] {
            let rendered = fill(dialect, &script, "n", "p");
            prop_assert!(rendered.is_ok() || rendered.is_err_and(|error| !error.is_empty()));
        }
    }

    #[test]
    fn a_value_never_adds_a_statement(value in r#"['"`\\$;#*/a \n-]{1,12}"#) {
        let values = Values { name: &value, folds_name: true, password: Some(&value), expiration: None };
        let script = r#"a '{{name}}' "{{name}}" {{name}} {{password}} z"#;
        for dialect in [Postgres, Mysql] {
            let once = render(script, dialect, values).unwrap().concat();
            prop_assert_eq!(render(&once, dialect, values).unwrap(), [once]);
        }
    }
}
