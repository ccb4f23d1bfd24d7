//! Tables and single values.

use serde_json::{Map, Value, json};

use crate::numbers;
use crate::output::{Format, object_table, plain, ruled, single, titled, titled_path};
use crate::testing::golden;

fn object(value: &Value) -> &Map<String, Value> {
    value.as_object().expect("an object")
}

#[test]
fn plain_text_keeps_the_digits_of_numbers() {
    let value = numbers::parse(br#"{"a":[1.10,-0,1e999],"b":12345678901234567890123}"#);
    assert_eq!(plain(&value.unwrap()), "map[a:[1.10 -0 1e999] b:12345678901234567890123]");
}

#[test]
fn tables_match_the_golden_output() {
    let value = json!({
        "password": "s3cr3t", "port": 5432, "tags": ["a", "b"], "none": null, "empty": "",
        "map": {"k": [1], "z": true}, "token_ttl": 5400,
    });
    golden("output/object.txt", &titled("Data", object(&value)));
    golden("output/narrow.txt", &titled_path("Secret Path", "secret/data/a"));
}

#[test]
fn headings_have_the_widths_of_vaults_cli() {
    assert_eq!(ruled("Secret Path", 13), "== Secret Path ==");
    assert_eq!(ruled("Metadata", 24), "======= Metadata =======");
    assert_eq!(ruled("Data", 17), "====== Data ======");
}

#[test]
fn control_characters_do_not_reach_the_terminal() {
    let text = object_table(object(&json!({"k": "\u{1b}[2Jx\ny"})));
    assert!(!text.contains('\u{1b}'), "{text:?}");
    assert!(text.contains("\\u{1b}[2Jx"), "{text:?}");
}

#[test]
fn one_value_is_shown_in_every_format() {
    let value = json!({"a": ["b", 1]});
    let shown = |format| single(format, &value).text.trim_end().to_owned();
    assert_eq!(shown(Format::Table), "map[a:[b 1]]");
    assert_eq!(shown(Format::Json), "{\n  \"a\": [\n    \"b\",\n    1\n  ]\n}");
    assert_eq!(shown(Format::Yaml), "a:\n- b\n- 1");
}
