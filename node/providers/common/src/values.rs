//! The field types of [`settings!`](macro@crate::settings).

use std::collections::BTreeMap;
use std::ops::Deref;
use std::time::Duration;

use conclave_mount::EngineError;
use conclave_mount::fields::{Boolean, DurationMs, Pairs, StringList};
use prost::Message;
use schemars::JsonSchema;
use serde::Serialize;
use subtle::ConstantTimeEq;
use zeroize::ZeroizeOnDrop;

use crate::Setting;

/// A list of strings.
#[derive(Clone, PartialEq, Message, Serialize, JsonSchema)]
pub struct List(#[prost(string, repeated, tag = "1")] pub Vec<String>);

/// Strings by name.
#[derive(Clone, PartialEq, Message, Serialize, JsonSchema)]
pub struct Map(#[prost(btree_map = "string, string", tag = "1")] pub BTreeMap<String, String>);

/// A duration in seconds. Zero selects the default.
#[derive(Clone, Copy, PartialEq, Message, Serialize, JsonSchema)]
pub struct Seconds(#[prost(uint64, tag = "1")] pub u64);

/// A string that cannot be serialised into a response or printed.
#[derive(Clone, Message, ZeroizeOnDrop)]
#[prost(skip_debug)]
pub struct Secret(#[prost(string, tag = "1")] pub String);

impl List {
    /// Whether `value` is an entry.
    pub fn has(&self, value: &str) -> bool {
        self.iter().any(|entry| entry == value)
    }

    /// Sorts the entries and removes duplicates.
    pub fn normalize(&mut self) {
        self.0.sort();
        self.0.dedup();
    }

    /// Checks the role constraint named `field`. An empty list admits everything.
    ///
    /// # Errors
    /// `InvalidRequest` if there are entries and none `matches`.
    pub fn admit(&self, field: &str, matches: impl Fn(&str) -> bool) -> Result<(), EngineError> {
        let admitted = self.is_empty() || self.iter().any(|entry| matches(entry));
        crate::require!(admitted, "the caller does not satisfy the role's '{field}'");
        Ok(())
    }
}

impl Seconds {
    /// In milliseconds.
    pub fn ms(self) -> u64 {
        self.0.saturating_mul(1000)
    }

    /// As a [`Duration`].
    pub fn duration(self) -> Duration {
        Duration::from_secs(self.0)
    }

    /// The seconds, or `default` if they are zero.
    pub fn or(self, default: u64) -> u64 {
        if self.0 == 0 { default } else { self.0 }
    }
}

impl From<DurationMs> for Seconds {
    fn from(DurationMs(ms): DurationMs) -> Self {
        Self(ms.div_ceil(1000))
    }
}

impl Secret {
    /// Compares in constant time.
    pub fn is_same(&self, other: &Self) -> bool {
        self.as_bytes().ct_eq(other.as_bytes()).into()
    }
}

impl PartialEq for Secret {
    fn eq(&self, other: &Self) -> bool {
        self.is_same(other)
    }
}

impl Deref for List {
    type Target = [String];

    fn deref(&self) -> &[String] {
        &self.0
    }
}

impl Deref for Secret {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

macro_rules! conversions {
    ($($stored:ty: |$name:ident: $input:ty| $value:expr,)*) => {$(
        impl Setting for $stored {
            type Input = $input;

            fn update(&mut self, $name: $input) -> Result<(), EngineError> {
                *self = $value;
                Ok(())
            }
        }
    )*};
}

conversions! {
    String: |text: String| trimmed_line(&text),
    Secret: |text: String| Secret(trimmed(&text)),
    bool: |flag: Boolean| flag.0,
    i64: |number: i64| number,
    List: |list: StringList| List(list.0),
    Map: |pairs: Pairs| Map(pairs.0),
    Seconds: |duration: DurationMs| duration.into(),
}

/// Values often come from files, with a byte order mark or a final newline.
fn trimmed(text: &str) -> String {
    text.trim_start_matches('\u{feff}').trim().to_owned()
}

/// A document of several lines is kept as written, because clients compare what they read back.
fn trimmed_line(text: &str) -> String {
    let line = trimmed(text);
    if line.contains('\n') { text.trim_start_matches('\u{feff}').to_owned() } else { line }
}
