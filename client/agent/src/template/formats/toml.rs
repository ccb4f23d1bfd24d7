//! `toTOML`: each table's values, then its subtables, indented by their depth.

use crate::template::value::Value;

pub(in crate::template) fn document(value: &Value) -> String {
    if !is_table(value) {
        return inline(value);
    }
    let mut text = String::new();
    table(&mut text, &[], value);
    text.trim().to_owned()
}

fn table(text: &mut String, path: &[String], value: &Value) {
    let indent = "  ".repeat(path.len());
    let (tables, values): (Vec<_>, Vec<_>) = present(value).partition(|(_, value)| match value {
        Value::List(items, _) => !items.is_empty() && items.iter().all(is_table),
        other => is_table(other),
    });
    for (key, value) in values {
        *text += &format!("{indent}{key} = {}\n", inline(&value));
    }
    for (key, value) in tables {
        let path = [path, &[key]].concat();
        let name = path.join(".");
        if let Value::List(items, _) = &value {
            for item in items.iter() {
                *text += &format!("\n{indent}[[{name}]]\n");
                table(text, &path, item);
            }
        } else {
            *text += &format!("{}[{name}]\n", if indent.is_empty() { "\n" } else { &indent });
            table(text, &path, &value);
        }
    }
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(_) | Value::Version(_) | Value::Nil => quoted(&value.to_string()),
        Value::Time(time) => super::rfc3339(time),
        Value::List(items, _) => {
            format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", "))
        }
        Value::Map(_) | Value::Struct(_) => {
            let pairs = present(value).map(|(key, value)| format!("{key} = {}", inline(&value)));
            format!("{{{}}}", pairs.collect::<Vec<_>>().join(", "))
        }
        Value::Float(number) => format!("{number:?}"),
        _ => value.to_string(),
    }
}

/// The entries with encoded keys. TOML has no null.
fn present(table: &Value) -> impl Iterator<Item = (String, Value)> {
    table.entries().into_iter().filter(|(_, value)| *value != Value::Nil).map(|(key, value)| {
        let is_bare = key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte));
        (if is_bare && !key.is_empty() { key } else { quoted(&key) }, value)
    })
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\x7f', "\\u007f")
}

fn is_table(value: &Value) -> bool {
    matches!(value, Value::Map(_) | Value::Struct(_))
}
