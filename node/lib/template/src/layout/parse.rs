//! Reads a time by a layout, as Go's `time.ParseInLocation` does.

use jiff::ZonedDateTime;
use jiff::civil::{Date, Time};
use jiff::tz::{Offset, TimeZone};

use super::{Token, tokens};

/// Parses `text` by a Go layout. A time without a zone is in `local`. Returns `None` if the text
/// does not match or a part is out of range.
pub fn parse(layout: &str, text: &str, local: &TimeZone) -> Option<ZonedDateTime> {
    let mut reader = Reader { rest: text, ..Reader::default() };
    let mut tokens = tokens(layout).peekable();
    while let Some(token) = tokens.next() {
        match token {
            Token::Literal(' ') => {
                while tokens.next_if(|next| matches!(next, Token::Literal(' '))).is_some() {}
                let spaces = reader.take(usize::MAX, |byte| *byte == b' ');
                (!spaces.is_empty() || reader.rest.is_empty()).then_some(())?;
            }
            Token::Literal(character) => reader.rest = reader.rest.strip_prefix(character)?,
            Token::Field(name, _) => {
                reader.field(name)?;
                // Seconds may have a fraction even if the layout has none.
                if matches!(name, "05" | "5") && !matches!(tokens.peek(), Some(Token::Fraction(_)))
                {
                    reader.fraction();
                }
            }
            Token::Offset(pattern) => reader.offset(pattern)?,
            Token::Fraction(pattern) => {
                let length = reader.fraction();
                (pattern.ends_with('9') || length == pattern.len()).then_some(())?;
            }
        }
    }
    reader.rest.is_empty().then_some(())?;
    reader.finish(local)
}

#[derive(Default)]
struct Reader<'a> {
    rest: &'a str,
    year: i16,
    month: Option<i8>,
    day: Option<i8>,
    day_of_year: Option<i16>,
    hour: i8,
    minute: i8,
    second: i8,
    nanosecond: i32,
    is_afternoon: Option<bool>,
    offset_s: Option<i32>,
    zone_name: Option<&'a str>,
}

impl<'a> Reader<'a> {
    fn field(&mut self, name: &str) -> Option<()> {
        let least = if name.starts_with('0') { name.len() } else { 1 };
        for _ in name.matches('_') {
            self.take(1, |byte| *byte == b' ');
        }
        match name {
            "2006" => self.year = self.number(4, 4)?,
            "06" => self.year = 1969 + (self.number::<i16>(2, 2)? + 31) % 100,
            "January" | "Jan" => self.month = Some(self.name(MONTHS, name == "Jan")? + 1),
            "Monday" | "Mon" => _ = self.name(WEEKDAYS, name == "Mon")?,
            "01" | "1" => self.month = Some(self.number(least, 2)?),
            "02" | "_2" | "2" => self.day = Some(self.number(least, 2)?),
            "002" | "__2" => self.day_of_year = Some(self.number(least, 3)?),
            "15" => self.hour = self.number(1, 2)?,
            "03" | "3" => self.hour = self.number(least, 2).filter(|hour: &i8| *hour <= 12)?,
            "04" | "4" => self.minute = self.number(least, 2)?,
            "05" | "5" => self.second = self.number(least, 2)?,
            "PM" | "pm" => self.is_afternoon = Some(self.name("AM PM", false)? == 1),
            _ => {
                let is_part = |byte: &u8| byte.is_ascii_alphanumeric() || b"+-".contains(byte);
                self.zone_name = Some(self.take(6, is_part)).filter(|name| name.len() >= 3);
                self.zone_name?;
            }
        }
        Some(())
    }

    fn offset(&mut self, pattern: &str) -> Option<()> {
        let sign = match self.take(1, |byte| b"Z+-".contains(byte)) {
            "Z" if pattern.starts_with('Z') => {
                self.zone_name = Some("UTC");
                return Some(());
            }
            "+" => 1,
            "-" => -1,
            _ => return None,
        };
        let parts = pattern.matches(char::is_numeric).count() / 2;
        let mut seconds = 0;
        for (unit, most) in [(3600, 24), (60, 60), (1, 60)].into_iter().take(parts) {
            if unit < 3600 && pattern.contains(':') {
                self.rest = self.rest.strip_prefix(':')?;
            }
            seconds += unit * self.number(2, 2).filter(|part: &i32| *part <= most)?;
        }
        self.offset_s = Some(sign * seconds);
        Some(())
    }

    /// Reads a fraction of a second, if there is one, and returns its length.
    fn fraction(&mut self) -> usize {
        let [b'.' | b',', b'0'..=b'9', ..] = self.rest.as_bytes() else { return 0 };
        self.rest = &self.rest[1..];
        let digits = self.take(usize::MAX, u8::is_ascii_digit);
        self.nanosecond = format!("{digits:0<9.9}").parse().unwrap_or(0);
        digits.len() + 1
    }

    /// The index of the name that comes next, in any case.
    fn name(&mut self, names: &str, is_short: bool) -> Option<i8> {
        (0..).zip(names.split(' ')).find_map(|(index, name)| {
            let name = if is_short { &name[..3] } else { name };
            let (found, rest) = self.rest.split_at_checked(name.len())?;
            found.eq_ignore_ascii_case(name).then(|| self.rest = rest).map(|()| index)
        })
    }

    fn number<T: std::str::FromStr>(&mut self, least: usize, most: usize) -> Option<T> {
        let digits = self.take(most, u8::is_ascii_digit);
        digits.parse().ok().filter(|_| digits.len() >= least)
    }

    /// `wanted` must accept only ASCII.
    fn take(&mut self, most: usize, wanted: impl Fn(&u8) -> bool) -> &'a str {
        let (taken, rest) =
            self.rest.split_at(self.rest.bytes().take(most).take_while(wanted).count());
        self.rest = rest;
        taken
    }

    fn finish(self, local: &TimeZone) -> Option<ZonedDateTime> {
        let mut date = Date::new(self.year, self.month.unwrap_or(1), self.day.unwrap_or(1)).ok()?;
        if let Some(day) = self.day_of_year {
            date = date.with().day_of_year(day).build().ok()?;
        }
        let hour = match self.is_afternoon {
            Some(true) if self.hour < 12 => self.hour + 12,
            Some(false) if self.hour == 12 => 0,
            _ => self.hour,
        };
        let time =
            date.to_datetime(Time::new(hour, self.minute, self.second, self.nanosecond).ok()?);
        let here = local.to_offset_info(local.to_timestamp(time).ok()?);
        let is_local = self.offset_s.is_none_or(|seconds| seconds == here.offset().seconds())
            && self.zone_name.is_none_or(|name| name == here.abbreviation());
        let offset = Offset::from_seconds(self.offset_s.unwrap_or(0)).ok()?;
        let zone = match self.zone_name {
            _ if is_local => local.clone(),
            None => TimeZone::fixed(offset),
            Some("UTC") => TimeZone::UTC,
            // As in Go, an unknown name alone has no offset. POSIX counts offsets westwards.
            Some(name) => TimeZone::posix(&format!("<{name}>{}", offset.negate())).ok()?,
        };
        zone.to_zoned_datetime(time).ok()
    }
}

const MONTHS: &str =
    "January February March April May June July August September October November December";
const WEEKDAYS: &str = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday";
