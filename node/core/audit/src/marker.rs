//! Markers: records about the device itself, such as reopening, torn lines, missed records and
//! restores.

use conclave_duration::rfc3339;
use serde::Deserialize;

use crate::Head;
use crate::object::{Object, write_string};
use crate::tail::Torn;

/// The reason for a marker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    /// The log was opened, or opened again for rotation.
    Opened,
    /// The device accepts records again.
    Recovered,
    /// The latest lines may not have reached the disk.
    SyncFailed,
    /// The device was too slow for some records.
    Missed,
    /// A backup was restored.
    Restored,
}

impl Event {
    fn name(self) -> &'static str {
        match self {
            Self::Opened => "opened",
            Self::Recovered => "recovered",
            Self::SyncFailed => "sync_failed",
            Self::Missed => "missed",
            Self::Restored => "restored",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Marker {
    pub(crate) event: Event,
    /// The torn line that precedes the marker.
    pub(crate) torn: Option<Torn>,
    /// The number of records that this device did not log.
    pub(crate) missed: u64,
    /// A restore since the previous line.
    pub(crate) restore: Option<Restore>,
}

/// A restore of a backup, as a log records it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restore {
    /// The cluster epoch that the restore began.
    pub epoch: u64,
    /// The newest anchor of this node and device from before the restore.
    pub anchor: Option<Head>,
    /// Whether another cluster committed that anchor, so that it may describe another log.
    pub is_inherited: bool,
}

impl Marker {
    pub(crate) fn new(event: Event) -> Self {
        Self { event, torn: None, missed: 0, restore: None }
    }

    /// The record without its closing brace.
    pub(crate) fn write(&self, time_ms: u64, path: &str, out: &mut Vec<u8>) {
        out.extend_from_slice(b"{\"time\":");
        write_string(&rfc3339(time_ms), out);
        out.extend_from_slice(b",\"type\":\"device\",\"device\":");
        let mut device = Object::begin(out);
        device.string("path", path);
        device.string("event", self.event.name());
        device.number("missed", self.missed);
        if let Some(torn) = &self.torn {
            device.number("torn_bytes", torn.bytes);
            device.string("torn_sha256", &hex::encode(torn.sha256));
        }
        if let Some(Restore { epoch, anchor, is_inherited }) = self.restore {
            device.object("restore", |restore| {
                restore.number("epoch", epoch);
                restore.string("anchor", &anchor.map(|head| head.to_string()).unwrap_or_default());
                restore.flag("inherited", is_inherited);
            });
        }
        device.end();
        // Parsers for Vault expect these strings in every record. Empty ones match no rule.
        out.extend_from_slice(br#","request":{"operation":"","path":""}"#);
    }
}

/// Whether the line is an `Opened` marker.
pub(crate) fn is_opened(line: &[u8]) -> bool {
    let line = serde_json::from_slice::<serde_json::Value>(line);
    line.is_ok_and(|line| line["device"]["event"] == Event::Opened.name())
}

/// The restore that a marker records.
pub(crate) fn restore_in(line: &[u8]) -> Option<Restore> {
    #[derive(Deserialize)]
    struct Line {
        device: Device,
    }
    #[derive(Deserialize)]
    struct Device {
        restore: Fields,
    }
    #[derive(Deserialize)]
    struct Fields {
        epoch: u64,
        anchor: Option<String>,
        #[serde(default)]
        inherited: bool,
    }
    let Fields { epoch, anchor, inherited } =
        serde_json::from_slice::<Line>(line).ok()?.device.restore;
    let anchor = anchor.and_then(|head| head.parse().ok());
    Some(Restore { epoch, anchor, is_inherited: inherited })
}

/// The torn line that a marker describes.
pub(crate) fn torn_before(line: &[u8]) -> Option<Torn> {
    #[derive(Deserialize)]
    struct Line {
        device: Device,
    }
    #[derive(Deserialize)]
    struct Device {
        torn_bytes: u64,
        torn_sha256: String,
    }
    let device = serde_json::from_slice::<Line>(line).ok()?.device;
    let sha256 = hex::decode(device.torn_sha256).ok()?.try_into().ok()?;
    Some(Torn { bytes: device.torn_bytes, sha256 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_record_of_a_restore() {
        let anchor = Head { seq: 7, hash: [0xab; 32] };
        let restore = Some(Restore { epoch: 2, anchor: Some(anchor), is_inherited: true });
        let mut line = Vec::new();
        Marker { restore, ..Marker::new(Event::Restored) }.write(
            1_521_685_466_945,
            "f/",
            &mut line,
        );
        line.push(b'}');
        let expected = format!(
            r#"{{"time":"2018-03-22T02:24:26.945Z","type":"device","device":{{"path":"f/","event":"restored","restore":{{"epoch":2,"anchor":"{anchor}","inherited":true}}}},"request":{{"operation":"","path":""}}}}"#
        );
        assert_eq!(restore_in(&line), restore);
        assert_eq!(String::from_utf8(line).unwrap(), expected);
    }

    #[test]
    fn golden_record_of_a_torn_line() {
        let torn = Torn::of(b"{\"time\":");
        let marker = Marker { event: Event::Opened, torn: Some(torn), missed: 3, restore: None };
        let mut line = Vec::new();
        marker.write(1_521_685_466_945, "file/", &mut line);
        let digits = hex::encode(torn.sha256);
        let expected = format!(
            r#"{{"time":"2018-03-22T02:24:26.945Z","type":"device","device":{{"path":"file/","event":"opened","missed":3,"torn_bytes":8,"torn_sha256":"{digits}"}},"request":{{"operation":"","path":""}}"#
        );
        assert_eq!(String::from_utf8(line.clone()).unwrap(), expected);
        line.push(b'}');
        assert_eq!(torn_before(&line), Some(torn));
        assert_eq!(torn_before(b"{\"device\":{}}"), None);
    }
}
