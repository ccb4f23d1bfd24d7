//! The verbs for integers and floating-point numbers. `None` means that a verb does not apply.

use super::directive::Flags;
use super::text::{is_printable, quote};

pub(super) fn integer(verb: char, value: i128, is_unsigned: bool, flags: Flags) -> Option<Vec<u8>> {
    let magnitude = value.unsigned_abs();
    let (digits, prefix) = match verb {
        'v' if flags.go_syntax && is_unsigned => {
            return integer('x', value, true, Flags { sharp: true, ..flags });
        }
        'd' | 'v' => (magnitude.to_string(), ""),
        'b' => (format!("{magnitude:b}"), "0b"),
        'o' | 'O' => (format!("{magnitude:o}"), "0"),
        'x' => (format!("{magnitude:x}"), "0x"),
        'X' => (format!("{magnitude:X}"), "0X"),
        _ => return code_point(verb, value, flags),
    };
    let sign = flags.sign(value < 0);
    let digits = match flags.precision {
        Some(0) if value == 0 => return Some(flags.pad_with_spaces("")),
        Some(precision) => with_zeros(&digits, precision),
        None if flags.zero => with_zeros(&digits, flags.width.saturating_sub(sign.len())),
        None => digits,
    };
    let has_prefix = flags.sharp && !(prefix == "0" && digits.starts_with('0'));
    let (octal, prefix) =
        (if verb == 'O' { "0o" } else { "" }, if has_prefix { prefix } else { "" });
    Some(flags.pad_with_spaces([sign, octal, prefix, &digits].concat()))
}

fn code_point(verb: char, value: i128, flags: Flags) -> Option<Vec<u8>> {
    let character = u32::try_from(value).ok().and_then(char::from_u32);
    let text = character.unwrap_or(char::REPLACEMENT_CHARACTER).to_string();
    Some(match verb {
        'c' => flags.pad(text),
        'q' => flags.pad(quote('\'', text.as_bytes(), flags.plus)),
        'U' => {
            let digits = format!("{:04X}", value as u64);
            let code = with_zeros(&digits, flags.precision.unwrap_or(0));
            flags.pad_with_spaces(match character {
                Some(it) if flags.sharp && is_printable(it) => format!("U+{code} '{it}'"),
                _ => format!("U+{code}"),
            })
        }
        _ => return None,
    })
}

pub(super) fn float(verb: char, value: f64, flags: Flags) -> Option<Vec<u8>> {
    let (magnitude, precision) = (value.abs(), flags.precision);
    let (mut digits, exponent) = match verb {
        _ if !"vbeEfFgGxX".contains(verb) => return None,
        _ if value.is_nan() => {
            return Some(flags.pad_with_spaces([flags.sign(false), "NaN"].concat()));
        }
        _ if value.is_infinite() => {
            let signed = Flags { plus: flags.plus || !flags.space, ..flags };
            return Some(flags.pad_with_spaces([signed.sign(value < 0.0), "Inf"].concat()));
        }
        'e' | 'E' => {
            let (digits, exponent) = scientific(magnitude, precision.or(Some(6)));
            (digits, format!("e{exponent:+03}"))
        }
        'f' | 'F' => (fixed(magnitude, precision.unwrap_or(6)), String::new()),
        'x' | 'X' => hexadecimal(magnitude, precision),
        'b' => {
            let (mantissa, exponent) = binary(magnitude);
            (mantissa.to_string(), format!("p{:+}", exponent - 52))
        }
        _ => general(magnitude, precision),
    };
    if flags.sharp && verb != 'b' {
        let wanted = if "vgGx".contains(verb) { precision.unwrap_or(6) } else { 0 };
        let significant = digits.replace('.', "").trim_start_matches('0').len();
        let present = significant.max(usize::from(digits == "0"));
        digits += if digits.contains('.') { "" } else { "." };
        digits += &"0".repeat(wanted.saturating_sub(present));
    }
    let (sign, mut text) = (flags.sign(value.is_sign_negative()), digits + &exponent);
    if verb.is_uppercase() {
        text.make_ascii_uppercase();
    }
    if flags.zero {
        text = with_zeros(&text, flags.width.saturating_sub(sign.len()));
    }
    Some(flags.pad_with_spaces([sign, &text].concat()))
}

/// `%g`: an exponent only for large and small numbers, and no trailing zeros.
fn general(value: f64, precision: Option<usize>) -> (String, String) {
    let precision = precision.map(|digits| digits.clamp(1, DIGITS_MAX));
    let (digits, exponent) = scientific(value, precision.map(|digits| digits - 1));
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    if exponent < -4 || exponent >= precision.unwrap_or(6) as isize {
        return (trimmed(&digits), format!("e{exponent:+03}"));
    }
    let decimals = precision.map(|digits| digits.saturating_add_signed(-1 - exponent));
    (decimals.map_or_else(|| value.to_string(), |it| trimmed(&fixed(value, it))), String::new())
}

/// Without a precision, has the fewest digits that identify the value.
fn scientific(value: f64, precision: Option<usize>) -> (String, isize) {
    let text = match precision {
        Some(precision) => format!("{value:.*e}", precision.min(DIGITS_MAX)),
        None => format!("{value:e}"),
    };
    let (digits, exponent) = text.split_once('e').unwrap_or_default();
    let zeros = "0".repeat(precision.unwrap_or(0).saturating_sub(DIGITS_MAX));
    ([digits, &zeros].concat(), exponent.parse().unwrap_or(0))
}

fn fixed(value: f64, precision: usize) -> String {
    let zeros = "0".repeat(precision.saturating_sub(DIGITS_MAX));
    format!("{value:.*}{zeros}", precision.min(DIGITS_MAX))
}

/// `%x`, such as `0x1.8` and `p+01`. Rounds half to even.
fn hexadecimal(value: f64, precision: Option<usize>) -> (String, String) {
    let (mut mantissa, mut exponent) = if value == 0.0 { (0, 0) } else { binary(value) };
    while mantissa != 0 && mantissa < 1 << 52 {
        (mantissa, exponent) = (mantissa << 1, exponent - 1);
    }
    if let Some(digits @ ..13) = precision {
        let dropped = 52 - 4 * digits;
        let rounded = mantissa + (1 << (dropped - 1)) - 1 + ((mantissa >> dropped) & 1);
        mantissa = rounded >> dropped << dropped;
        if mantissa == 1 << 53 {
            (mantissa, exponent) = (1 << 52, exponent + 1);
        }
    }
    let mut fraction = format!("{:013x}", mantissa % (1 << 52)).trim_end_matches('0').to_owned();
    fraction += &"0".repeat(precision.unwrap_or(0).saturating_sub(fraction.len()));
    let point = if fraction.is_empty() { "" } else { "." };
    (format!("0x{}{point}{fraction}", mantissa >> 52), format!("p{exponent:+03}"))
}

/// `value = mantissa × 2^(exponent − 52)`
fn binary(value: f64) -> (u64, i32) {
    let fraction = value.to_bits() % (1 << 52);
    match (value.to_bits() >> 52) as i32 {
        0 => (fraction, -1022),
        biased => (fraction | (1 << 52), biased - 1023),
    }
}

fn with_zeros(digits: &str, length: usize) -> String {
    "0".repeat(length.saturating_sub(digits.len())) + digits
}

/// All later digits of a `float64` are zeros. Rust's formatter panics on a far larger precision.
const DIGITS_MAX: usize = 1100;
