//! JSON, YAML and TOML with the layout of Go's encoders, which no Rust library reproduces.

pub(super) mod json;
pub(super) mod toml;
pub(super) mod yaml;

fn rfc3339(time: &jiff::ZonedDateTime) -> String {
    conclave_template::format_zoned_time("2006-01-02T15:04:05.999999999Z07:00", time)
}
