//! Prints values as Go's `fmt` does.

use std::fmt;

use conclave_template::{Operand, Shape, format_zoned_time};

use super::value::{Integer, Value};
use super::{OUTPUT_BYTES_MAX, budget};

pub(super) fn printf(format: &[u8], values: &[Value]) -> Result<Vec<u8>, String> {
    let operands: Vec<_> = values.iter().map(Value::operand).collect();
    conclave_template::printf(format, &operands, OUTPUT_BYTES_MAX).ok_or_else(budget::too_large)
}

impl Value {
    /// `%v`. The budget has checked the value's size.
    pub(super) fn printed(&self) -> Vec<u8> {
        let general = || conclave_template::printf(b"%v", &[self.operand()], usize::MAX);
        self.bytes().map(<[u8]>::to_vec).or_else(general).unwrap_or_default()
    }

    /// The result of the `String` method, if the type has one.
    pub(super) fn description(&self) -> Option<String> {
        let name =
            |names: &str, index: i128| Some(names.split(' ').nth(index as usize)?.to_owned());
        match self {
            Self::Typed(Integer::Duration, nanoseconds) => Some(duration(*nanoseconds)),
            Self::Typed(Integer::Month, number) => name(MONTHS, number - 1),
            Self::Typed(Integer::Weekday, number) => name(WEEKDAYS, *number),
            Self::Number(digits) => Some(digits.to_string()),
            Self::Time(time) => {
                Some(format_zoned_time("2006-01-02 15:04:05.999999999 -0700 MST", time))
            }
            Self::Version(version) => Some(version.to_string()),
            _ => None,
        }
    }

    fn operand(&self) -> Operand {
        let description = self.description();
        let shape = match self {
            Self::Nil => Shape::Nil,
            Self::Bool(value) => Shape::Bool(*value),
            Self::Int(value) => Shape::Int((*value).into()),
            Self::Typed(_, value) => Shape::Int(*value),
            Self::Float(value) => Shape::Float(*value),
            Self::String(bytes) => Shape::String(bytes.to_vec()),
            Self::Number(_) | Self::Time(_) | Self::Version(_) => {
                Shape::String(description.clone().unwrap_or_default().into())
            }
            Self::List(items, _) => Shape::List(items.iter().map(Self::operand).collect()),
            Self::Map(_) => {
                let entry =
                    |(key, value): (String, Self)| (Self::from(key).operand(), value.operand());
                Shape::Map(self.entries().into_iter().map(entry).collect())
            }
            Self::Struct(fields) => {
                Shape::Struct(fields.iter().map(|(name, value)| (*name, value.operand())).collect())
            }
            Self::Scratch => Shape::Struct(Vec::new()),
        };
        description
            .into_iter()
            .fold(Operand::new(self.type_name(), shape), Operand::with_description)
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.printed()))
    }
}

/// Such as `1h0m0s` or `1.5ms`.
fn duration(nanoseconds: i128) -> String {
    let (sign, total) = (if nanoseconds < 0 { "-" } else { "" }, nanoseconds.unsigned_abs());
    let decimal = |value: u128, places: usize| {
        let unit = 10_u128.pow(places as u32);
        let text = format!("{}.{:0places$}", value / unit, value % unit);
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    let (minutes, seconds) = (total / 60_000_000_000, decimal(total % 60_000_000_000, 9));
    match total {
        1..1000 => format!("{sign}{total}ns"),
        1000..1_000_000 => format!("{sign}{}µs", decimal(total, 3)),
        1_000_000..1_000_000_000 => format!("{sign}{}ms", decimal(total, 6)),
        _ if minutes == 0 => format!("{sign}{seconds}s"),
        _ if minutes < 60 => format!("{sign}{minutes}m{seconds}s"),
        _ => format!("{sign}{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

const MONTHS: &str =
    "January February March April May June July August September October November December";
const WEEKDAYS: &str = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday";
