//! Released names that have been replaced.

use crate::{Core, CoreOptions, CoreParts, Error, LocalRead, Request, Response, Settings};

pub use crate::{AuditSinks as AuditPlaces, NoAuditSinks as NoAuditPlaces};

/// A caller's rate limit status.
#[deprecated = "use `RateLimitStatus`"]
pub type Standing = crate::RateLimitStatus;

#[doc(hidden)]
#[expect(deprecated, reason = "they call the kernel's adapters")]
impl Core {
    #[deprecated = "use `new`"]
    pub fn open(parts: CoreParts) -> Result<Self, Error> {
        Self::new(parts, CoreOptions::default())
    }

    #[deprecated = "use `new`"]
    pub fn open_with(parts: CoreParts, settings: Settings) -> Result<Self, Error> {
        Self::new(parts, settings.into())
    }

    #[deprecated = "use `serve` or `execute`"]
    pub async fn handle(&self, request: &Request) -> Result<Response, Error> {
        self.pipeline.handle(request).await
    }

    #[deprecated = "use `serve`"]
    pub async fn handle_locally(
        &self,
        request: &Request,
        local: LocalRead,
    ) -> Result<Response, Error> {
        self.pipeline.handle_locally(request, local).await
    }

    #[deprecated = "use `header_selection`"]
    pub fn audited_headers(&self) -> Vec<String> {
        conclave_mount::packed::header_names(self.header_selection())
    }
}
