//! Released names that have been replaced.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_mount::BodyFields;

use crate::authorization::ChildAccess;
use crate::call::Call;
use crate::endpoint::Endpoint;
use crate::expiration::LeaseId;
use crate::leases::{self, LeaseRecord};
use crate::pipeline::Pipeline;
use crate::quotas::Quotas;
use crate::request::{LocalRead, Response, packed};
use crate::watch::{self, Hub, WatchStream};
use crate::{Error, Kernel, Request, help};

pub use crate::audit_devices::{AuditSinks as AuditPlaces, NoAuditSinks as NoAuditPlaces};

pub(crate) mod quotas {
    /// A caller's rate limit status.
    #[deprecated = "use `RateLimitStatus`"]
    pub type Standing = crate::quotas::RateLimitStatus;
}

/// The options of the OpenAPI document.
#[deprecated = "use `OpenApiBody`"]
pub const OPENAPI_BODY: BodyFields = BodyFields::schema::<help::OpenApiBody>();

/// The system route table with a handler trait of its own.
#[deprecated = "use `endpoint`"]
pub mod router {
    use futures::future::{BoxFuture, FutureExt, ready};

    use crate::{Error, Response};

    pub use crate::endpoint::{Context, Endpoint};

    macro_rules! constructors {
        ($($name:ident)*) => {$(
            /// Creates an endpoint for the operation that this function is named after.
            pub fn $name<Form>(
                pattern: &'static str,
                help: &'static str,
                handler: impl for<'a> Handler<'a, Form>,
            ) -> Endpoint {
                let handler: Boxed = Box::new(move |cx| handler.call(cx));
                crate::endpoint::$name(pattern, help, handler)
            }
        )*};
    }

    constructors!(get list scan post patch delete);

    type Boxed = Box<dyn for<'a> Fn(&'a mut Context<'a>) -> Handling<'a> + Send + Sync>;

    /// `fn(&mut Context<'_>) -> Result<Response, Error>`, with or without `async`.
    pub trait Handler<'a, Form>: Send + Sync + 'static {
        /// Calls the function.
        fn call(&self, cx: &'a mut Context<'a>) -> Handling<'a>;
    }

    /// A handler's future.
    pub type Handling<'a> = BoxFuture<'a, Result<Response, Error>>;

    /// Marks a synchronous handler.
    pub enum Immediate {}

    /// Marks an `async` handler.
    pub enum Async {}

    impl<'a, F> Handler<'a, Immediate> for F
    where
        F: Fn(&'a mut Context<'a>) -> Result<Response, Error> + Send + Sync + 'static,
    {
        fn call(&self, cx: &'a mut Context<'a>) -> Handling<'a> {
            ready(self(cx)).boxed()
        }
    }

    impl<'a, F, Output> Handler<'a, Async> for F
    where
        F: Fn(&'a mut Context<'a>) -> Output + Send + Sync + 'static,
        Output: Future<Output = Result<Response, Error>> + Send + 'a,
    {
        fn call(&self, cx: &'a mut Context<'a>) -> Handling<'a> {
            self(cx).boxed()
        }
    }
}

impl Endpoint {
    /// Documents the request body.
    #[deprecated = "give the handler a body argument, or use `body`"]
    pub fn takes(mut self, bodies: &'static [BodyFields]) -> Self {
        self.base.as_mut().bodies = bodies;
        self
    }
}

impl Call<'_> {
    /// The caller's access to child namespaces.
    #[deprecated = "use `child_access`"]
    pub fn reach(&self, kernel: &Kernel, tx: &mut Transaction) -> Result<ChildAccess, Error> {
        self.child_access(kernel, tx)
    }
}

impl Pipeline {
    /// Serves a request in the packed form.
    #[deprecated = "use `serve` or `execute`"]
    pub async fn handle(&self, request: &Request) -> Result<Response, Error> {
        let client = conclave_mount::packed::client(&request.headers);
        packed::pack(self.run(request, &client, 0, &crate::call::NO_APPROVAL, None).await)
    }

    /// Serves a request in the packed form from this node's state.
    #[deprecated = "use `serve`"]
    pub async fn handle_locally(
        &self,
        request: &Request,
        local: LocalRead,
    ) -> Result<Response, Error> {
        let client = conclave_mount::packed::client(&request.headers);
        packed::pack(self.run(request, &client, 0, &crate::call::NO_APPROVAL, Some(local)).await)
    }
}

/// Starts a watch.
#[deprecated = "use `start`"]
pub async fn subscribe_with_quotas(
    kernel: &Arc<Kernel>,
    hub: &Arc<Hub>,
    quotas: &Quotas,
    request: Request,
) -> Result<WatchStream, Error> {
    watch::start(kernel, hub, quotas, request).await
}

/// Starts a watch that no rate quota limits.
#[deprecated = "use `start`"]
pub async fn subscribe(
    kernel: &Arc<Kernel>,
    hub: &Arc<Hub>,
    request: Request,
) -> Result<WatchStream, Error> {
    watch::start(kernel, hub, &Quotas::default(), request).await
}

/// Queues a lease for revocation, as of the time of the newest log entry.
#[deprecated = "use `end_at`"]
pub fn end(
    tx: &mut Transaction,
    id: &LeaseId,
    lease: LeaseRecord,
    forced: bool,
) -> Result<(), Error> {
    let now_ms = tx.view().stamped_ms();
    leases::end_at(tx, id, lease, forced, now_ms)
}
