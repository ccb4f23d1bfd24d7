//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::generate::{env_templates, render_config};
