//! JSON, YAML and TOML with the layout of Go's encoders, which no Rust library reproduces.

pub(super) mod json;
pub(super) mod toml;
pub(super) mod yaml;
