//! Go templates (`text/template`) with the functions of Vault's username templates.
//!
//! This crate reads no clock and no random source: the caller passes both in. Rendering takes
//! bounded time and memory, so a template may come from any mount's administrator.
//!
//! The agent has its own evaluator and functions, and shares [`printf()`] and the time layouts.
//!
//! ```
//! use std::sync::Arc;
//!
//! use conclave_template::{Environment, Template};
//!
//! let template = Template::parse("v-{{.RoleName | uppercase}}-{{unix_time}}").unwrap();
//! let environment = Environment { now_ms: 5000, random: Arc::new(|bytes| bytes.fill(7)) };
//! assert_eq!(template.render(&[("RoleName", "app")], &environment).unwrap(), "v-APP-5");
//! ```

mod functions;
mod layout;
mod printf;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use gotmpl::{MissingKey, Value};

pub use layout::{format as format_time, format_zoned as format_zoned_time, parse as parse_time};
pub use printf::{Operand, Shape, printf};

/// A parsed template.
pub struct Template(gotmpl::Template);

/// The time and randomness that a template's functions use.
#[derive(Clone)]
pub struct Environment {
    /// Milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// Fills a buffer with random bytes.
    pub random: Random,
}

/// A source of random bytes.
pub type Random = Arc<dyn Fn(&mut [u8]) + Send + Sync>;

/// Why a template cannot be parsed or rendered.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct TemplateError(String);

impl Template {
    /// Parses a template. Unknown functions and fields are reported by [`Template::render`].
    ///
    /// # Errors
    /// The source is malformed, is longer than [`TEXT_BYTES_MAX`] or defines nested templates.
    pub fn parse(source: &str) -> Result<Self, TemplateError> {
        if source.len() > TEXT_BYTES_MAX {
            return Err(TemplateError(format!("the template exceeds {TEXT_BYTES_MAX} bytes")));
        }
        // A template without a name cannot call itself.
        let template = gotmpl::Template::new("")
            .missing_key(MissingKey::Error)
            .max_range_iters(ITERATIONS_MAX)
            .parse(source)?;
        if !template.templates().is_empty() {
            return Err(TemplateError("'define' and 'block' are not supported".into()));
        }
        Ok(Self(template))
    }

    /// Renders the template with `fields` as its data: `("Name", "x")` is `{{.Name}}`.
    ///
    /// # Errors
    /// A function or field is unknown, a function fails, a text exceeds [`TEXT_BYTES_MAX`], or the
    /// functions do too much work.
    pub fn render(
        &self,
        fields: &[(&str, &str)],
        environment: &Environment,
    ) -> Result<String, TemplateError> {
        let fields = fields.iter().map(|(name, value)| ((*name).to_owned(), Value::from(*value)));
        let data = Value::from(fields.collect::<BTreeMap<String, Value>>());
        let mut output = Output(String::new());
        functions::with_all(self.0.clone(), environment).execute_fmt(&mut output, &data)?;
        Ok(output.0)
    }
}

impl From<gotmpl::TemplateError> for TemplateError {
    fn from(error: gotmpl::TemplateError) -> Self {
        match error {
            gotmpl::TemplateError::Write => {
                Self(format!("the output exceeds {TEXT_BYTES_MAX} bytes"))
            }
            error => Self(error.to_string()),
        }
    }
}

struct Output(String);

impl fmt::Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.0.len() + text.len() > TEXT_BYTES_MAX {
            return Err(fmt::Error);
        }
        self.0.push_str(text);
        Ok(())
    }
}

/// The longest template, output and intermediate text.
pub const TEXT_BYTES_MAX: usize = 4096;

const ITERATIONS_MAX: u64 = 256;
