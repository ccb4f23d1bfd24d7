//! Go's built-in functions, defaults, the environment and the time.

use std::env;
use std::os::unix::ffi::OsStringExt;

use super::{ANY, Args, Function, Outcome, Value, list, ok};

pub(super) const ALL: &[Function] = &[
    // The evaluator returns an earlier argument if that decides the result.
    ("and or", ANY, |a| ok(a.any(a.rest().len())?)),
    ("not sprig_empty", 1, |a| ok(!a.any(0)?.is_true())),
    ("eq", ANY, |a| ok(equals(a)?)),
    ("ne", 2, |a| ok(!equals(a)?)),
    ("lt", 2, |a| ok(a.any(0)?.compare(a.any(1)?)?.is_lt())),
    ("le", 2, |a| ok(a.any(0)?.compare(a.any(1)?)?.is_le())),
    ("gt", 2, |a| ok(a.any(0)?.compare(a.any(1)?)?.is_gt())),
    ("ge", 2, |a| ok(a.any(0)?.compare(a.any(1)?)?.is_ge())),
    ("len", 1, |a| ok(a.typed(0, "a string, list or map", Value::length)? as i64)),
    ("index", ANY, index),
    ("slice sprig_slice", 3, slice),
    ("print", ANY, |a| Ok(print(a))),
    ("println", ANY, |a| {
        ok([a.0.iter().map(Value::printed).collect::<Vec<_>>().join(&b' '), vec![b'\n']].concat())
    }),
    ("printf", ANY, |a| ok(printf(a.0)?)),
    ("html", ANY, |a| ok(gotmpl::html_escape(&print(a).to_string()))),
    ("js", ANY, |a| ok(gotmpl::js_escape(&print(a).to_string()))),
    ("urlquery", ANY, |a| ok(gotmpl::url_encode(&print(a).to_string()))),
    ("env", 1, |a| Ok(variable(a)?.unwrap_or("".into()))),
    ("envOrDefault", 2, |a| Ok(variable(a)?.unwrap_or(a.any(1)?.clone()))),
    ("mustEnv", 1, |a| Ok(variable(a)?.filter(Value::is_true).ok_or("the variable is not set")?)),
    ("timestamp", 1, timestamp),
    ("sprig_default", 2, |a| ok(a.0.get(1).filter(|it| it.is_true()).unwrap_or(a.any(0)?))),
    ("sprig_coalesce", ANY, |a| ok(a.0.iter().find(|it| it.is_true()).unwrap_or(&Value::Nil))),
    ("sprig_ternary", 3, |a| ok(a.any(usize::from(!a.any(2)?.is_true()))?)),
    ("sprig_all", ANY, |a| ok(a.0.iter().all(Value::is_true))),
    ("sprig_any", ANY, |a| ok(a.0.iter().any(Value::is_true))),
    ("sprig_kindOf", 1, |a| ok(a.any(0)?.kind())),
    ("sprig_kindIs", 2, |a| ok(a.text(0)? == a.any(1)?.kind())),
    ("sprig_typeOf", 1, |a| ok(type_name(a.any(0)?))),
    ("sprig_typeIs", 2, |a| ok(a.text(0)? == type_name(a.any(1)?))),
    ("sprig_deepEqual", 2, |a| ok(a.any(0)? == a.any(1)?)),
    ("sprig_deepCopy", 1, |a| ok(a.any(0)?.deep_copy())),
    // The message may have been built from a secret. The error's line number leads to it.
    ("sprig_fail", 1, |_| Err("the template rejected its data".into())),
];

fn equals(args: Args) -> Result<bool, String> {
    let (first, _) = (args.any(0)?, args.any(1)?);
    for other in args.rest() {
        let has_nil = *first == Value::Nil || *other == Value::Nil;
        if first == other || (!has_nil && first.compare(other)?.is_eq()) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn index(args: Args) -> Outcome {
    (1..args.0.len()).try_fold(args.any(0)?.clone(), |value, at| match &value {
        Value::Map(_) => Ok(value.get(args.text(at)?).unwrap_or_default()),
        Value::List(items) => ok(items.get(args.count(at)?).ok_or(OUT_OF_RANGE)?),
        Value::String(bytes) => ok(i64::from(*bytes.get(args.count(at)?).ok_or(OUT_OF_RANGE)?)),
        _ => Err("only a string, list or map can be indexed".into()),
    })
}

fn slice(args: Args) -> Outcome {
    let bound = |at, default| if at < args.0.len() { args.count(at) } else { Ok(default) };
    let range = bound(1, 0)?..bound(2, args.any(0)?.length().unwrap_or(0))?;
    match args.any(0)? {
        Value::List(items) => list(items.get(range).ok_or(OUT_OF_RANGE)?),
        _ => ok(args.bytes(0)?.get(range).ok_or(OUT_OF_RANGE)?.to_vec()),
    }
}

/// Puts a space between two operands unless either is a string.
fn print(args: Args) -> Value {
    let (mut output, mut after_string) = (Vec::new(), true);
    for value in args.0 {
        let is_string = value.bytes().is_some();
        output.extend((!is_string && !after_string).then_some(b' '));
        output.extend(value.printed());
        after_string = is_string;
    }
    output.into()
}

/// `gotmpl` offers its formatter only as a template function.
pub(super) fn printf(values: &[Value]) -> Result<String, String> {
    let operands: String = (0..values.len()).map(|at| format!(" (index . {at})")).collect();
    gotmpl::execute(&format!("{{{{printf{operands}}}}}"), &operand(&Value::list(values))?)
        .map_err(|_| "argument 1 must be a format string".into())
}

fn operand(value: &Value) -> Result<gotmpl::Value, String> {
    Ok(match value {
        Value::Nil => gotmpl::Value::Nil,
        Value::Bool(value) => gotmpl::Value::Bool(*value),
        Value::Int(value) => gotmpl::Value::Int(*value),
        Value::Float(value) => gotmpl::Value::Float(*value),
        Value::List(items) => {
            gotmpl::Value::List(items.iter().map(operand).collect::<Result<_, _>>()?)
        }
        other => {
            let text = String::from_utf8(other.printed());
            gotmpl::Value::String(text.map_err(|_| "cannot format binary data; use print")?.into())
        }
    })
}

fn variable(args: Args) -> Result<Option<Value>, String> {
    Ok(env::var_os(args.text(0)?).map(|value| value.into_vec().into()))
}

fn timestamp(args: Args) -> Outcome {
    let now = crate::time::unix();
    match if args.0.is_empty() { "2006-01-02T15:04:05Z07:00" } else { args.text(0)? } {
        "unix" => ok(now.as_secs().to_string()),
        layout => ok(conclave_template::format_time(layout, now.as_millis() as u64)),
    }
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Nil => "<nil>",
        Value::Number(_) => "json.Number",
        Value::List(_) => "[]interface {}",
        Value::Map(_) => "map[string]interface {}",
        other => other.kind(),
    }
}

const OUT_OF_RANGE: &str = "index out of range";
