//! Released names that have been replaced.

use std::sync::Arc;

use conclave_barrier::{Barrier, NamespaceId, Transaction};
use conclave_mount::BodyFields;
use conclave_ports::Ports;
use zeroize::Zeroizing;

use crate::authorization::ChildAccess;
use crate::call::Call;
use crate::endpoint::Endpoint;
use crate::expiration::LeaseId;
use crate::key_ceremonies::Share;
use crate::leases::{self, LeaseRecord};
use crate::mounts::MountRecord;
use crate::namespaces::Namespaces;
use crate::quotas::Quotas;
use crate::tokens::stateless::{self, Decrypted};
use crate::tokens::{self, NewToken, TokenRecord};
use crate::watch::{self, Hub, WatchStream};
use crate::{Error, Kernel, Request, Settings, errors, help, rows};

pub use crate::audit_devices::{AuditSinks as AuditPlaces, NoAuditSinks as NoAuditPlaces};

/// A decrypted credential.
#[deprecated = "use `Decrypted`"]
pub type Opened = Decrypted;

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

impl Namespaces {
    /// Adds a key share.
    #[deprecated = "use `submit_share`"]
    pub fn give<T>(
        &self,
        id: NamespaceId,
        share: Option<Share>,
        inspect: impl FnOnce(&[Share]) -> (T, bool),
    ) -> T {
        self.submit_share(id, share, inspect)
    }
}

impl NewToken {
    /// Applies the default and maximum TTL of the issuing mount.
    #[deprecated = "use `with_mount_ttls`"]
    pub fn given_at(self, mount: &MountRecord, settings: &Settings) -> Self {
        self.with_mount_ttls(mount, settings)
    }
}

/// Encrypts a stateless credential.
#[deprecated = "use `encrypt`"]
pub fn seal(
    barrier: &Barrier,
    ports: &Ports,
    kind: &[u8],
    record: Zeroizing<Vec<u8>>,
) -> Result<Zeroizing<String>, Error> {
    stateless::encrypt(barrier, ports, kind, record)
}

/// Decrypts a stateless credential.
#[deprecated = "use `decrypt`"]
pub fn open(barrier: &Barrier, kind: &[u8], text: &str) -> Option<Decrypted> {
    stateless::decrypt(barrier, kind, text)
}

/// Starts a watch that no rate quota limits.
#[deprecated = "use `subscribe_with_quotas`"]
pub async fn subscribe(
    kernel: &Arc<Kernel>,
    hub: &Arc<Hub>,
    request: Request,
) -> Result<WatchStream, Error> {
    watch::subscribe_with_quotas(kernel, hub, &Quotas::default(), request).await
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

/// Visits the valid tokens of the namespace. Returns a warning if there were too many.
#[deprecated = "use `visit_all`"]
pub fn visit(
    tx: &mut Transaction,
    now_ms: u64,
    mut each: impl FnMut(&[u8; 32], TokenRecord),
) -> Result<Option<String>, Error> {
    const TOKENS_MAX: usize = 100_000;
    let found = tx.scan(&rows::tokens(), TOKENS_MAX).map_err(errors::from_barrier)?;
    for hash in found.names.iter().filter_map(|name| rows::decode_hash(name)) {
        let Some(token) = tokens::load(tx, &hash)? else { continue };
        if token.has_accessor() && token.is_of(tx) && tokens::is_valid(tx, &token, now_ms)? {
            each(&hash, token);
        }
    }
    Ok(found
        .more
        .then(|| format!("only the first {TOKENS_MAX} tokens were examined; tidy the token store")))
}
