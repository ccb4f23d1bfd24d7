//! Arithmetic and conversions.

use super::{ANY, Args, Function, Outcome, Value, ok};

pub(super) const ALL: &[Function] = &[
    ("add", 2, |a| binary(a, i64::checked_add, |x, y| x + y)),
    ("subtract", 2, |a| binary(a, i64::checked_sub, |x, y| x - y)),
    ("multiply", 2, |a| binary(a, i64::checked_mul, |x, y| x * y)),
    ("divide", 2, |a| binary(a, i64::checked_div, |x, y| x / y)),
    ("modulo", 2, |a| binary(a, i64::checked_rem, |x, y| x % y)),
    ("minimum", 2, |a| binary(a, |x, y| Some(x.min(y)), f64::min)),
    ("maximum", 2, |a| binary(a, |x, y| Some(x.max(y)), f64::max)),
    ("parseInt", 1, |a| ok(if a.text(0)?.is_empty() { 0 } else { a.int(0)? })),
    ("parseUint", 1, |a| ok(if a.text(0)?.is_empty() { 0 } else { a.count(0)? as i64 })),
    ("parseFloat", 1, |a| ok(if a.text(0)?.is_empty() { 0.0 } else { a.float(0)? })),
    ("parseBool", 1, |a| match a.text(0)?.to_lowercase().as_str() {
        "1" | "t" | "true" => ok(true),
        "" | "0" | "f" | "false" => ok(false),
        _ => Err("argument 1 must be true or false".into()),
    }),
    ("sprig_add", ANY, |a| fold(a, i64::checked_add)),
    ("sprig_add1", 1, |a| ok(integer(a.any(0)?).checked_add(1).ok_or(UNDEFINED)?)),
    ("sprig_sub", 2, |a| fold(a, i64::checked_sub)),
    ("sprig_mul", ANY, |a| fold(a, i64::checked_mul)),
    ("sprig_div", 2, |a| fold(a, i64::checked_div)),
    ("sprig_mod", 2, |a| fold(a, i64::checked_rem)),
    ("sprig_min", ANY, |a| fold(a, |x, y| Some(x.min(y)))),
    ("sprig_max", ANY, |a| fold(a, |x, y| Some(x.max(y)))),
    ("sprig_atoi", 1, |a| ok(a.any(0)?.int().unwrap_or(0))),
    ("sprig_int sprig_int64", 1, |a| ok(integer(a.any(0)?))),
    ("sprig_float64", 1, |a| ok(a.any(0)?.float().unwrap_or(0.0))),
    ("sprig_floor", 1, |a| ok(a.float(0)?.floor())),
    ("sprig_ceil", 1, |a| ok(a.float(0)?.ceil())),
    ("sprig_round", 2, |a| {
        let scale = 10_f64.powf(a.float(1)?);
        ok((a.float(0)? * scale).round() / scale)
    }),
];

/// The last argument is the left operand, so `5 | subtract 2` is 3.
fn binary(args: Args, int: fn(i64, i64) -> Option<i64>, float: fn(f64, f64) -> f64) -> Outcome {
    match (args.int(1), args.int(0)) {
        (Ok(left), Ok(right)) => ok(int(left, right).ok_or(UNDEFINED)?),
        _ => ok(float(args.float(1)?, args.float(0)?)),
    }
}

fn fold(args: Args, operation: fn(i64, i64) -> Option<i64>) -> Outcome {
    ok(args
        .rest()
        .iter()
        .map(integer)
        .try_fold(integer(args.any(0)?), operation)
        .ok_or(UNDEFINED)?)
}

/// Sprig treats anything that is not a number as zero.
fn integer(value: &Value) -> i64 {
    let truncated = || value.float().map(|number| number as i64);
    value.int().or_else(truncated).unwrap_or(i64::from(*value == Value::Bool(true)))
}

const UNDEFINED: &str = "overflow or division by zero";
