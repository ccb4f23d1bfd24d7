//! A weekly period, such as `Mon-Fri 09:00-17:00`.

use jiff::civil::DateTime;

/// A window whose end precedes its start runs past midnight. `days` are the days it starts on.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct TimeWindow {
    /// Index 0 is Monday.
    days: [bool; 7],
    start_minute: i32,
    end_minute: i32,
}

impl TimeWindow {
    /// Parses days, a range of times, or both.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let text = text.to_lowercase().replace(' ', "");
        let (days, times) = match text.find(|c: char| c.is_ascii_digit()) {
            Some(0) => ("mon-sun", text.as_str()),
            Some(digit) => text.split_at(digit),
            None => (text.as_str(), "0:00-24:00"),
        };
        let (start, end) = times.split_once('-')?;
        let (start_minute, end_minute) = (minute(start)?, minute(end)?);
        let mut window = Self { days: [false; 7], start_minute, end_minute };
        for range in days.split(',') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (first, last) = (day(first)?, day(last)?);
            (0..=(last + 7 - first) % 7).for_each(|step| window.days[(first + step) % 7] = true);
        }
        (start_minute != end_minute).then_some(window)
    }

    pub(crate) fn contains(&self, time: DateTime) -> bool {
        let today = time.weekday().to_monday_zero_offset() as usize;
        let minute = i32::from(time.hour()) * 60 + i32::from(time.minute());
        let has_started = self.days[today] && minute >= self.start_minute;
        if self.start_minute < self.end_minute {
            return has_started && minute < self.end_minute;
        }
        has_started || (self.days[(today + 6) % 7] && minute < self.end_minute)
    }
}

fn minute(text: &str) -> Option<i32> {
    let (hour, minute) = text.split_once(':')?;
    let (hour, minute) = (hour.parse::<u8>().ok()?, minute.parse::<u8>().ok()?);
    Some(i32::from(hour) * 60 + i32::from(minute)).filter(|total| minute < 60 && *total <= 24 * 60)
}

fn day(text: &str) -> Option<usize> {
    let names = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
    names.iter().position(|name| text.len() >= 3 && name.starts_with(text))
}
