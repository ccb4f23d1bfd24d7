//! Released items that have been renamed or replaced.

mod packed;
mod words;

pub(crate) use words::WordList;
#[expect(deprecated, reason = "the crate root re-exports them")]
pub use words::{Word, word};

use crate::{Api, BodyFields, Endpoint, NewLease, Response, Route, TokenFieldsBody};

/// Re-exported from [`crate::fields`].
pub(crate) mod fields {
    pub use crate::fields::{
        Boolean as Flag, Integer as Whole, IntegerList as WholeList, StringList as TextList,
        StringMap as TextMap, query_integer as query_whole,
    };
}

/// Re-exported from `crate::testing`.
#[cfg(any(test, feature = "testing"))]
pub(crate) mod testing {
    pub use crate::testing::{ExternalSystem as Outside, LeasingEngine as Lender};
}

#[doc(hidden)]
impl Response {
    #[deprecated = "use `with_lease`"]
    #[must_use]
    pub fn lend(self, lease: NewLease) -> Self {
        self.with_lease(lease)
    }
}

#[doc(hidden)]
impl Route {
    #[deprecated = "use `concurrent`"]
    #[must_use]
    pub const fn apart(self) -> Self {
        self.concurrent()
    }
}

#[doc(hidden)]
impl<A: Api> Endpoint<A> {
    #[deprecated = "derive `JsonSchema` and use `Endpoint::body`"]
    pub fn takes(mut self, bodies: &'static [BodyFields]) -> Self {
        self.route.bodies = bodies;
        self
    }
}

#[doc(hidden)]
impl TokenFieldsBody {
    #[deprecated = "flatten `TokenFieldsBody` into a body that derives `JsonSchema`"]
    pub const BODY: BodyFields = BodyFields::schema::<Self>();
}
