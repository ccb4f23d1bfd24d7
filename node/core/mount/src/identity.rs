//! Identity templates, filled from the caller's entity, and workload identity tokens for the mount.

use std::time::Duration;

use zeroize::Zeroizing;

use crate::context::Backend;
use crate::{Context, EngineError};

const TOKEN_TTL_DEFAULT: Duration = Duration::from_secs(3600);

/// The most placeholders in all identity templates of one request together.
const PLACEHOLDERS_MAX: usize = 4096;
const VALUE_BYTES_MAX: usize = 256 << 10;

/// The placeholders and bytes that identity templates have used in one run of a handler.
#[derive(Default)]
pub(crate) struct Rendered {
    placeholders: usize,
    value_bytes: usize,
}

impl Rendered {
    fn add(&mut self, value: Option<&str>) -> Result<(), EngineError> {
        self.placeholders += 1;
        self.value_bytes += value.map_or(0, str::len);
        if self.placeholders <= PLACEHOLDERS_MAX && self.value_bytes <= VALUE_BYTES_MAX {
            return Ok(());
        }
        Err(EngineError::invalid(format!(
            "the role's identity templates exceed {PLACEHOLDERS_MAX} placeholders or insert more \
             than {VALUE_BYTES_MAX} bytes; use fewer placeholders or shorter metadata"
        )))
    }
}

impl Context<'_> {
    /// Fills an identity template, such as `{{identity.entity.name}}.example.com`. Returns `None` if
    /// the caller lacks a value, or if a value contains `*` or `,`, which would widen an allow-list.
    ///
    /// # Errors
    /// `InvalidRequest` for unbalanced braces, or if the request has rendered too much.
    pub fn render(&mut self, template: &str) -> Result<Option<String>, EngineError> {
        self.render_with(template, |value| !value.contains(['*', ',']))
    }

    /// [`render`](Self::render) with another rule for acceptable values.
    ///
    /// # Errors
    /// `InvalidRequest` for unbalanced braces, or if the request has rendered too much.
    pub fn render_with(
        &mut self,
        template: &str,
        accepts: impl Fn(&str) -> bool,
    ) -> Result<Option<String>, EngineError> {
        let unbalanced = || EngineError::invalid("a template has unbalanced '{{' and '}}'");
        let mut pieces = template.split("{{");
        let mut rendered = pieces.next().map(str::to_owned);
        for piece in pieces {
            let (selector, text) = piece.split_once("}}").ok_or_else(unbalanced)?;
            let value = self
                .backend
                .host()
                .identity_value(&self.request.caller.entity_id, selector.trim())?;
            self.rendered.add(value.as_deref())?;
            let value = value.filter(|value| accepts(value));
            rendered = rendered.zip(value).map(|(start, value)| start + value.as_str() + text);
        }
        Ok(rendered)
    }

    /// A signed JWT that identifies this mount to another system, for workload identity federation.
    /// A zero `ttl` means one hour. The first call in a namespace publishes the signing key.
    ///
    /// # Errors
    /// The signing key cannot be read or created. Return the error unchanged.
    pub async fn identity_token(
        &mut self,
        audience: &str,
        ttl: Duration,
    ) -> Result<Zeroizing<String>, EngineError> {
        let ttl = if ttl.is_zero() { TOKEN_TTL_DEFAULT } else { ttl };
        self.backend.host().identity_token(audience, ttl).await
    }

    /// Whether the mount is in the root namespace. Other namespaces belong to tenants, who must not
    /// use the node's own credentials.
    pub fn is_root_namespace(&self) -> bool {
        matches!(&self.backend, Backend::Node(host, _) if host.is_root_namespace())
    }
}
