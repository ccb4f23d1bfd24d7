//! The debugging functions of go-spew.

use super::{ANY, Args, Function, Outcome, Value, ok};
use crate::template::budget::check_size;
use crate::template::print::printf;

pub(super) const ALL: &[Function] = &[
    ("spew_sdump", ANY, dump_all),
    ("spew_sprintf", ANY, sprintf),
    ("spew_dump spew_printf", ANY, |_| {
        tracing::warn!("spew_dump and spew_printf print nothing; use spew_sdump or spew_sprintf");
        ok("")
    }),
];

/// `printf`, except that `%#v` puts the type before each value.
fn sprintf(args: Args) -> Outcome {
    let format = args.text(0)?.replace("%#+v", "%#v").replace("%+#v", "%#v");
    let mut values = args.rest().to_vec();
    for (directive, value) in format.replace("%%", "").split('%').skip(1).zip(&mut values) {
        if directive.starts_with("#v") {
            *value = with_types(value).into();
        }
    }
    ok(printf(format.replace("%#v", "%s").as_bytes(), &values)?)
}

fn with_types(value: &Value) -> String {
    let text = match value {
        Value::List(items, _) => {
            let is_typed = value.type_name().ends_with("{}");
            Value::list(
                items.iter().map(|it| if is_typed { with_types(it) } else { it.to_string() }),
            )
        }
        Value::Map(map) if !map.holds_strings => {
            Value::map(value.entries().into_iter().map(|(key, it)| (key, with_types(&it).into())))
        }
        other => other.clone(),
    };
    format!("({}){text}", type_name(value))
}

fn type_name(value: &Value) -> &'static str {
    if *value == Value::Nil { "interface {}" } else { value.type_name() }
}

fn dump_all(args: Args) -> Outcome {
    let mut text = String::new();
    for value in args.0 {
        dump(&mut text, value, 0)?;
        text.push('\n');
    }
    ok(text)
}

fn dump(text: &mut String, value: &Value, depth: usize) -> Result<(), String> {
    check_size(text.len())?;
    *text += &format!("({}) ", type_name(value));
    match (value, value.length()) {
        (_, None | Some(0)) => {}
        (Value::List(..), Some(length)) => *text += &format!("(len={length} cap={length}) "),
        (_, Some(length)) => *text += &format!("(len={length}) "),
    }
    let members: Vec<_> = match value {
        Value::List(items, _) => items.iter().map(|item| (String::new(), item.clone())).collect(),
        Value::Map(_) | Value::Struct(_) => value.entries(),
        _ => {
            let format = if matches!(value, Value::String(_)) { b"%q" } else { b"%v" };
            *text += &String::from_utf8_lossy(&printf(format, std::slice::from_ref(value))?);
            return Ok(());
        }
    };
    text.push('{');
    for (index, (key, member)) in members.iter().enumerate() {
        *text += &format!("{}\n{}", if index > 0 { "," } else { "" }, " ".repeat(depth + 1));
        match value {
            Value::Map(_) => dump(text, &key.as_str().into(), depth + 1)?,
            _ => *text += key,
        }
        *text += if matches!(value, Value::List(..)) { "" } else { ": " };
        dump(text, member, depth + 1)?;
    }
    *text += &format!("\n{}}}", " ".repeat(depth));
    Ok(())
}
