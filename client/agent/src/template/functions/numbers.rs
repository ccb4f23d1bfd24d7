//! Arithmetic and conversions.

use num_bigint::{BigInt, Sign};

use super::{ANY, Args, Function, Outcome, Value, ok};

pub(super) const ALL: &[Function] = &[
    ("add", 2, |a| binary(a, i64::checked_add, |x, y| x + y)),
    ("subtract", 2, |a| binary(a, i64::checked_sub, |x, y| x - y)),
    ("multiply", 2, |a| binary(a, i64::checked_mul, |x, y| x * y)),
    ("divide", 2, |a| binary(a, i64::checked_div, |x, y| x / y)),
    ("modulo", 2, |a| binary(a, i64::checked_rem, |x, y| x % y)),
    ("minimum", 2, |a| binary(a, |x, y| Some(x.min(y)), f64::min)),
    ("maximum", 2, |a| binary(a, |x, y| Some(x.max(y)), f64::max)),
    ("parseInt", 1, |a| ok(Value::int64(parse(a, "an integer")?))),
    ("parseUint", 1, |a| ok(parse::<u64>(a, "a non-negative integer")?)),
    ("parseFloat", 1, |a| ok(parse::<f64>(a, "a number")?)),
    ("parseBool", 1, |a| match a.text(0)?.to_lowercase().as_str() {
        "1" | "t" | "true" => ok(true),
        "" | "0" | "f" | "false" => ok(false),
        _ => Err("argument 1 must be true or false".into()),
    }),
    ("sprig_add", ANY, |a| fold(&Value::Nil, a.0, i64::checked_add)),
    ("sprig_add1", 1, |a| fold(a.any(0)?, &[Value::Int(1)], i64::checked_add)),
    ("sprig_sub", 2, |a| fold(a.any(0)?, a.rest(), i64::checked_sub)),
    ("sprig_mul", ANY, |a| fold(a.any(0)?, a.rest(), i64::checked_mul)),
    ("sprig_div", 2, |a| fold(a.any(0)?, a.rest(), i64::checked_div)),
    ("sprig_mod", 2, |a| fold(a.any(0)?, a.rest(), i64::checked_rem)),
    ("sprig_min", ANY, |a| fold(a.any(0)?, a.rest(), |x, y| Some(x.min(y)))),
    ("sprig_max sprig_biggest", ANY, |a| fold(a.any(0)?, a.rest(), |x, y| Some(x.max(y)))),
    ("sprig_addf", ANY, |a| fold_decimals(&Value::Nil, a.0, Decimal::sum)),
    ("sprig_add1f", 1, |a| fold_decimals(a.any(0)?, &[Value::Int(1)], Decimal::sum)),
    ("sprig_subf", ANY, |a| fold_decimals(a.any(0)?, a.rest(), Decimal::difference)),
    ("sprig_mulf", ANY, |a| fold_decimals(a.any(0)?, a.rest(), Decimal::product)),
    ("sprig_divf", ANY, |a| fold_decimals(a.any(0)?, a.rest(), Decimal::quotient)),
    ("sprig_minf", ANY, |a| ok(a.rest().iter().map(float).fold(float(a.any(0)?), f64::min))),
    ("sprig_maxf", ANY, |a| ok(a.rest().iter().map(float).fold(float(a.any(0)?), f64::max))),
    ("sprig_atoi", 1, |a| ok(a.any(0)?.int().unwrap_or(0))),
    ("sprig_int", 1, |a| ok(integer(a.any(0)?))),
    ("sprig_int64", 1, |a| ok(Value::int64(integer(a.any(0)?)))),
    ("sprig_float64", 1, |a| ok(float(a.any(0)?))),
    ("sprig_toDecimal", 1, |a| {
        ok(Value::int64(i64::from_str_radix(&a.any(0)?.to_string(), 8).unwrap_or(0)))
    }),
    ("sprig_floor", 1, |a| ok(float(a.any(0)?).floor())),
    ("sprig_ceil", 1, |a| ok(float(a.any(0)?).ceil())),
    ("sprig_round", 3, |a| {
        let threshold = if a.0.len() == 3 { a.float(2)? } else { 0.5 };
        let scale = 10_f64.powf(a.float(1)?);
        let scaled = float(a.any(0)?) * scale;
        ok(if scaled.fract() >= threshold { scaled.ceil() } else { scaled.floor() } / scale)
    }),
];

/// The last argument is the left operand, so `5 | subtract 2` is 3.
fn binary(args: Args, int: fn(i64, i64) -> Option<i64>, float: fn(f64, f64) -> f64) -> Outcome {
    match (args.int(1), args.int(0)) {
        (Ok(left), Ok(right)) => ok(Value::int64(int(left, right).ok_or(UNDEFINED)?)),
        _ => ok(float(args.float(1)?, args.float(0)?)),
    }
}

/// The empty string is zero.
fn parse<T: std::str::FromStr + Default>(args: Args, expected: &str) -> Result<T, String> {
    match args.text(0)? {
        "" => Ok(T::default()),
        text => text.parse().map_err(|_| format!("argument 1 must be {expected}")),
    }
}

fn fold(first: &Value, rest: &[Value], operation: fn(i64, i64) -> Option<i64>) -> Outcome {
    ok(Value::int64(rest.iter().map(integer).try_fold(integer(first), operation).ok_or(UNDEFINED)?))
}

/// Sprig reads a string as a Go literal, and treats anything that is not a number as zero.
fn integer(value: &Value) -> i64 {
    let Some(bytes) = value.bytes() else { return value.int().unwrap_or(float(value) as i64) };
    let text = String::from_utf8_lossy(bytes).to_lowercase().replace('_', "");
    let text = text.trim_end_matches('0').strip_suffix('.').unwrap_or(&text);
    let (sign, digits) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let mut bases = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)].into_iter();
    let prefixed = bases.find_map(|(prefix, base)| Some((digits.strip_prefix(prefix)?, base)));
    let (digits, base) = prefixed.unwrap_or((digits, 10));
    i64::from_str_radix(&format!("{sign}{digits}"), base).unwrap_or(0)
}

fn float(value: &Value) -> f64 {
    value.float().unwrap_or(f64::from(*value == Value::Bool(true)))
}

fn fold_decimals(
    first: &Value,
    rest: &[Value],
    operation: fn(Decimal, Decimal) -> Option<Decimal>,
) -> Outcome {
    let first = Decimal::of(first).ok_or(UNDEFINED)?;
    let result = rest.iter().try_fold(first, |left, right| operation(left, Decimal::of(right)?));
    let Decimal(digits, exponent) = result.ok_or(UNDEFINED)?;
    ok(format!("{digits}e{exponent}").parse::<f64>().map_err(|_| UNDEFINED)?)
}

/// Digits and a power of ten. Sprig calculates in decimal, so that 0.1 and 0.2 make 0.3.
struct Decimal(BigInt, i32);

impl Decimal {
    fn of(value: &Value) -> Option<Self> {
        let text = format!("{:e}", float(value));
        let (mantissa, exponent) = text.split_once('e')?;
        let decimals = mantissa.split_once('.').map_or(0, |(_, decimals)| decimals.len() as i32);
        Some(Self(
            mantissa.replace('.', "").parse().ok()?,
            exponent.parse::<i32>().ok()? - decimals,
        ))
    }

    fn sum(self, other: Self) -> Option<Self> {
        let exponent = self.1.min(other.1);
        Some(Self(self.digits_at(exponent) + other.digits_at(exponent), exponent))
    }

    fn difference(self, other: Self) -> Option<Self> {
        self.sum(Self(-other.0, other.1))
    }

    fn product(self, other: Self) -> Option<Self> {
        Some(Self(self.0 * other.0, self.1 + other.1))
    }

    /// Rounds to 16 decimals, half away from zero.
    fn quotient(self, other: Self) -> Option<Self> {
        let exponent = self.1.min(other.1);
        let (dividend, divisor) = (self.digits_at(exponent - 16), other.digits_at(exponent));
        let twice = (dividend * 2_u8).checked_div(&divisor)?;
        let away = BigInt::from(if twice.sign() == Sign::Minus { -1 } else { 1 });
        Some(Self((twice + away) / 2_u8, -16))
    }

    /// `exponent` must not exceed the number's own.
    fn digits_at(&self, exponent: i32) -> BigInt {
        &self.0 * BigInt::from(10).pow(self.1.abs_diff(exponent))
    }
}

const UNDEFINED: &str = "overflow or division by zero";
