//! Go's built-in functions, defaults, types, versions and addresses.

use super::{ANY, Args, Function, Outcome, Value, ok, urls};
use crate::template::print::printf;
use crate::template::value::Integer;
use crate::template::version::Version;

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
    ("slice", 4, slice),
    ("sprig_slice", 3, |a| if a.any(0)?.length() == Some(0) { ok(Value::Nil) } else { slice(a) }),
    ("print", ANY, |a| Ok(print(a))),
    ("println", ANY, |a| {
        ok([a.0.iter().map(Value::printed).collect::<Vec<_>>().join(&b' '), vec![b'\n']].concat())
    }),
    ("printf", ANY, |a| ok(printf(a.bytes(0)?, a.rest())?)),
    ("html", ANY, |a| ok(gotmpl::html_escape(&print(a).to_string()))),
    ("js", ANY, |a| ok(gotmpl::js_escape(&print(a).to_string()))),
    ("urlquery", ANY, |a| ok(urls::escape(&print(a).printed(), " ").replace(' ', "+"))),
    ("sprig_default", 2, |a| ok(a.0.get(1).filter(|it| it.is_true()).unwrap_or(a.any(0)?))),
    ("sprig_coalesce", ANY, |a| ok(a.0.iter().find(|it| it.is_true()).unwrap_or(&Value::Nil))),
    ("sprig_ternary", 3, |a| ok(a.any(usize::from(!a.any(2)?.is_true()))?)),
    ("sprig_all", ANY, |a| ok(a.0.iter().all(Value::is_true))),
    ("sprig_any", ANY, |a| ok(a.0.iter().any(Value::is_true))),
    ("sprig_kindOf", 1, |a| ok(a.any(0)?.kind())),
    ("sprig_kindIs", 2, |a| ok(a.text(0)? == a.any(1)?.kind())),
    ("sprig_typeOf", 1, |a| ok(a.any(0)?.type_name())),
    ("sprig_typeIs", 2, |a| ok(a.text(0)? == a.any(1)?.type_name())),
    ("sprig_typeIsLike", 2, |a| {
        let name = a.any(1)?.type_name();
        ok([name, name.trim_start_matches('*')].contains(&a.text(0)?))
    }),
    ("sprig_deepEqual", 2, |a| ok(a.any(0)? == a.any(1)?)),
    ("sprig_deepCopy", 1, |a| ok(a.any(0)?.deep_copy())),
    ("sprig_semver", 1, |a| ok(version(a, 0)?)),
    ("sprig_semverCompare", 2, |a| {
        ok(version(a, 1)?.satisfies(a.text(0)?).ok_or("invalid version constraint")?)
    }),
    ("sockaddr", ANY, sockaddr),
    ("sprig_hello", 0, |_| ok("Hello!")),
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
        Value::Map(_) => Ok(value.get(args.text(at)?).unwrap_or_else(|| value.zero_element())),
        Value::List(items, _) => ok(items.get(args.count(at)?).ok_or(OUT_OF_RANGE)?),
        Value::String(bytes) => {
            let byte = bytes.get(args.count(at)?).ok_or(OUT_OF_RANGE)?;
            Ok(Value::Typed(Integer::Uint8, (*byte).into()))
        }
        _ => Err("only a string, list or map can be indexed".into()),
    })
}

fn slice(args: Args) -> Outcome {
    let bound = |at, default| if at < args.0.len() { args.count(at) } else { Ok(default) };
    let range = bound(1, 0)?..bound(2, args.any(0)?.length().unwrap_or(0))?;
    match args.any(0)? {
        Value::List(items, name) => Ok(Value::list_of(name, items.get(range).ok_or(OUT_OF_RANGE)?)),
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

fn version(args: Args, index: usize) -> Result<Version, String> {
    Version::parse(args.text(index)?).ok_or_else(|| "invalid semantic version".into())
}

fn sockaddr(args: Args) -> Outcome {
    let words = (0..args.0.len()).map(|at| args.text(at)).collect::<Result<Vec<_>, _>>()?;
    let all = conclave_sockaddr::Interface::all().map_err(|error| error.to_string())?;
    let text = conclave_sockaddr::evaluate(&words.join(" "), &all)?.text;
    ok(text.ok_or("the pipeline must end with attr or join")?)
}

const OUT_OF_RANGE: &str = "index out of range";
