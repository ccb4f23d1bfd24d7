//! Declares each setting once, with its tag, default and help text.

/// Defines a stored record, which is also the response, and the request that changes it.
///
/// `Record::initial()` has the defaults. `Update::apply(record)` keeps the fields that the request
/// omits or sets to `null`. Tags are never reused.
macro_rules! settings {
    (
        $(#[$doc:meta])* $record:ident, $update:ident {
            $($kind:ident { $($(#[$help:meta])* $tag:literal $name:ident $(= $default:expr)?,)* })*
        }
    ) => {
        settings!(@record [$(#[$doc])* $record] [] $($kind { $($(#[$help])* $tag $name,)* })*);

        impl $record {
            #[allow(dead_code, reason = "a record that is part of another starts out empty")]
            pub(crate) fn initial() -> Self {
                Self { $($($name: settings!(@default $kind $($default)?),)*)* }
            }
        }

        #[derive(serde::Deserialize, schemars::JsonSchema)]
        pub(crate) struct $update {$($(
            $(#[$help])*
            #[serde(default, deserialize_with = "conclave_mount::fields::present")]
            $name: Option<Option<$crate::settings::$kind>>,
        )*)*}

        impl $update {
            pub(crate) fn apply(self, record: $record) -> $record {
                self.patch(record.clone(), record)
            }

            /// Like `apply`, but takes the fields that are `null` from `initial`.
            pub(crate) fn patch(self, record: $record, initial: $record) -> $record {
                $record {$($(
                    $name: $crate::settings::merge(self.$name, record.$name, initial.$name),
                )*)*}
            }
        }
    };

    (@default $kind:ident) => { Default::default() };
    (@default Text $default:expr) => { $default.to_owned() };
    (@default List $default:expr) => { $default.map(String::from).to_vec() };
    (@default $kind:ident $default:expr) => { $default };

    (@record [$(#[$doc:meta])* $record:ident] [$($fields:tt)*]) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, prost::Message, serde::Serialize, schemars::JsonSchema)]
        pub(crate) struct $record { $($fields)* }
    };
    (@record $head:tt $done:tt Boolean $($rest:tt)*) => {
        settings!(@fields $head $done bool required bool, $($rest)*);
    };
    (@record $head:tt $done:tt Text $($rest:tt)*) => {
        settings!(@fields $head $done string required String, $($rest)*);
    };
    (@record $head:tt $done:tt List $($rest:tt)*) => {
        settings!(@fields $head $done string repeated Vec<String>, $($rest)*);
    };
    (@record $head:tt $done:tt Seconds $($rest:tt)*) => {
        settings!(@fields $head $done uint64 required u64, $($rest)*);
    };
    (@record $head:tt $done:tt Integer $($rest:tt)*) => {
        settings!(@fields $head $done int64 required i64, $($rest)*);
    };
    (
        @fields $head:tt [$($done:tt)*] $wire:ident $label:ident $type:ty,
        { $($(#[$help:meta])* $tag:literal $name:ident,)* } $($rest:tt)*
    ) => {
        settings!(@record $head [
            $($done)* $($(#[$help])* #[prost($wire, $label, tag = $tag)] pub(crate) $name: $type,)*
        ] $($rest)*);
    };
}

pub(crate) use conclave_mount::fields::{Boolean, DurationMs as Seconds, StringList as List};
pub(crate) use settings;
pub(crate) type Text = String;
pub(crate) type Integer = i64;

/// Converts a request field to the type that is stored.
pub(crate) trait Setting<T> {
    fn value(self) -> T;
}

impl<T> Setting<T> for T {
    fn value(self) -> T {
        self
    }
}

impl Setting<bool> for Boolean {
    fn value(self) -> bool {
        self.0
    }
}

impl Setting<u64> for Seconds {
    fn value(self) -> u64 {
        self.0.div_ceil(1000)
    }
}

impl Setting<Vec<String>> for List {
    fn value(self) -> Vec<String> {
        self.0
    }
}

pub(crate) fn merge<T>(sent: Option<Option<impl Setting<T>>>, current: T, initial: T) -> T {
    sent.map_or(current, |sent| sent.map_or(initial, Setting::value))
}
