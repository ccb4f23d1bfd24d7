//! A plugin's instance for one mount, and the calls to it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_kernel::plugins::{Backend, Pending, PluginRequest, PluginResponse, Renewed};
use conclave_kernel::request::packed;
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::{Error, ErrorCode, ids};
use conclave_mount::catalog::{Program, VERSION_OPTION};
use conclave_mount::{Lease, Storage};
use conclave_plugin::Instance;
use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::select;

use crate::activity::Activity;
use crate::callbacks::Services;
use crate::events::Events;
use crate::import::UUID_ROW;
use crate::scope::Scope;
use crate::wire::{self, Time};
use crate::{copy, errors, login, request, response, special_paths, token_id};

/// How long requests wait for a backend to initialize, and how long that may take in all.
const INITIALIZE_WAIT_MAX: Duration = Duration::from_secs(10);
const INITIALIZE_TIME_MAX: Duration = Duration::from_secs(3600);

/// The time limit of a call other than a client's request to the mount.
const CALL_TIME_MAX: Duration = Duration::from_secs(60);

/// A backend that is set up. Dropping it lets the plugin clean up.
pub(crate) struct Running {
    pub(crate) scope: Arc<Scope>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) program: Program,
    pub(crate) instance: Arc<Instance>,
    /// Cancels an unfinished initialization when it is dropped.
    initialization: Option<oneshot::Sender<()>>,
    paths: wire::Paths,
    /// The mount's path, with that of its namespace.
    pub(crate) mount_point: String,
}

impl Running {
    /// Creates the backend in the plugin's process.
    pub(crate) async fn set_up(
        instance: Instance,
        scope: Arc<Scope>,
        program: Program,
        namespace_path: &str,
        api_version: &'static str,
    ) -> Result<Self, Error> {
        let (mount, events) = (&scope.mount, Events::start(&*scope.kernel()?, scope.clone()));
        let uuid = match scope.rows(&mut scope.begin()?).get(UUID_ROW)? {
            Some(row) => String::from_utf8_lossy(&row.value).into_owned(),
            None => ids::format_uuid(&mount.id().0),
        };
        let mut config = mount.options.clone();
        config.remove(copy::OPTION);
        config.insert(VERSION_OPTION.into(), program.version.clone());
        config.insert("plugin_type".into(), if mount.is_auth() { "auth" } else { "secret" }.into());
        let activity = Arc::<Activity>::default();
        let services = Services {
            scope: scope.clone(),
            activity: Arc::downgrade(&activity),
            events,
            api_version,
        };
        let setup =
            wire::Setup { broker_id: instance.serve(Arc::new(services)).await?, config, uuid };
        instance.close_with("/pb.Backend/Cleanup");
        let wire::Text { text: refusal } = instance.call("/pb.Backend/Setup", &setup).await?;
        if !refusal.is_empty() {
            let message = format!("the plugin refused the mount: {refusal}");
            return Err(errors::with_status(400, &message, Vec::new()).error);
        }
        let wire::PathsReply { paths } = instance.call("/pb.Backend/SpecialPaths", &()).await?;
        let mount_point = [namespace_path, &mount.path].concat();
        Ok(Self {
            scope,
            activity,
            program,
            instance: Arc::new(instance),
            initialization: None,
            paths: paths.unwrap_or_default(),
            mount_point,
        })
    }

    /// Checks that a secrets engine is not mounted as an auth method, or the reverse.
    pub(crate) async fn check_type(&self) -> Result<(), Error> {
        let wire::Number { value } = self.instance.call("/pb.Backend/Type", &()).await?;
        match (value, self.scope.mount.is_auth()) {
            (1, true) => Err(Error::invalid("the plugin is a secrets engine, not an auth method")),
            (2, false) => Err(Error::invalid("the plugin is an auth method, not a secrets engine")),
            _ => Ok(()),
        }
    }

    /// Lets the plugin load its state and start its background work. A backend that reports an error
    /// or takes long still serves requests, so that its configuration can be corrected.
    pub(crate) async fn initialize(&mut self) -> Result<(), Error> {
        let (instance, mount) = (self.instance.clone(), self.mount_point.clone());
        let call = Box::pin(async move {
            let reply =
                instance.call_within(INITIALIZE_TIME_MAX, "/pb.Backend/Initialize", &()).await;
            let error = match reply {
                Ok(wire::Initialized { error: Some(failure) }) => {
                    errors::from_failure(&failure).error
                }
                Err(error) if !error.is_unimplemented() => error.into(),
                _ => return,
            };
            tracing::warn!(mount, error = error.message, "a plugin failed to initialize");
        });
        let ports = self.scope.kernel()?.ports.clone();
        let (handle, cancelled) = oneshot::channel();
        ports
            .spawn
            .spawn_contained("plugin-initialize", Box::pin(select(cancelled, call).map(drop)));
        let ended = self.initialization.insert(handle).cancellation();
        if ports.within(INITIALIZE_WAIT_MAX, ended).await.is_err() {
            tracing::warn!(mount = self.mount_point, "a plugin is still initializing");
        }
        let crashed =
            || Error::new(ErrorCode::Unavailable, "the plugin ended while it initialized");
        self.is_alive().then_some(()).ok_or_else(crashed)
    }

    pub(crate) fn is_alive(&self) -> bool {
        self.instance.is_alive()
    }

    /// Runs the plugin's periodic function, and rolls back its old write-ahead log entries.
    pub(crate) async fn run_periodic(&self) -> Result<(), Error> {
        let reply = self.send_within(CALL_TIME_MAX, request::internal("rollback", "")).await?;
        match response::check(reply) {
            Err(error) if error.code != ErrorCode::UnsupportedOperation => {
                Err(self.if_fenced(&error).unwrap_or(error))
            }
            _ => Ok(()),
        }
    }

    pub(crate) async fn send(&self, request: wire::Request) -> Result<wire::Reply, Error> {
        let reply = self.send_within(CALL_TIME_MAX, request).await;
        reply.map_err(|error| Error { code: ErrorCode::Internal, ..error })
    }

    async fn send_within(
        &self,
        limit: Duration,
        request: wire::Request,
    ) -> Result<wire::Reply, Error> {
        let _handler = self.activity.begin_handler();
        let (_reserve, call) = (self.scope.share_reserve(), self.address(request));
        let reply = self.instance.call_handler(limit, "/pb.Backend/HandleRequest", &call).await;
        // The handler may have run, so the error must not invite a retry.
        reply.map_err(|error| Error { code: ErrorCode::OutcomeUnknown, ..error.into() })
    }

    /// A handler that fails after losing its storage may not have stored what it changed elsewhere.
    fn if_fenced(&self, error: &Error) -> Option<Error> {
        (!self.can_write()).then(|| Error::new(ErrorCode::OutcomeUnknown, error.message.clone()))
    }

    /// Whether this node leads, and the backend still owns its mount.
    pub(crate) fn can_write(&self) -> bool {
        self.scope.kernel().is_ok_and(|kernel| !kernel.barrier.ledger().follows())
            && self.scope.begin().and_then(|mut tx| self.scope.check_owner(&mut tx)).is_ok()
    }

    fn address(&self, mut request: wire::Request) -> wire::Call {
        request.mount_point.clone_from(&self.mount_point);
        request.mount_type = self.scope.mount.type_name().to_owned();
        request.mount_accessor.clone_from(&self.scope.mount.accessor);
        wire::Call { request: Some(request) }
    }

    fn wall_time(&self, cluster_ms: u64, now_ms: u64) -> Result<Time, Error> {
        Ok(Time::from_ms(self.scope.kernel()?.wall_time(now_ms).of(cluster_ms)))
    }
}

impl Backend for Running {
    fn is_public(&self, path: &str) -> bool {
        special_paths::contain(&self.paths.public, path) && !self.needs_sudo(path)
    }

    fn needs_sudo(&self, path: &str) -> bool {
        special_paths::contain(&self.paths.sudo, path)
    }

    fn creates<'a>(&'a self, request: &'a PluginRequest<'a>) -> Pending<'a, bool> {
        Box::pin(async move {
            let call = self.address(wire::Request {
                operation: "create".into(),
                ..request::of_client(request)
            });
            let wire::Existence { is_checked, exists, error } = self
                .instance
                .call_handler(request.sent.time_limit, "/pb.Backend/HandleExistenceCheck", &call)
                .await?;
            match error {
                None => Ok(is_checked && !exists),
                Some(failure) => errors::of_existence_check(&failure).map_or(Ok(false), Err),
            }
        })
    }

    fn login_role<'a>(&'a self, request: &'a PluginRequest<'a>) -> Pending<'a, Option<String>> {
        Box::pin(login::role(self, request))
    }

    fn handle<'a>(&'a self, request: &'a PluginRequest<'a>) -> Pending<'a, PluginResponse> {
        Box::pin(async move {
            copy::check_path(&self.scope, &request.routed.path)?;
            let is_public = self.is_public(&request.routed.path);
            let token_id = token_id::of(&self.scope, request)?;
            let reply = self
                .send_within(
                    request.sent.time_limit,
                    wire::Request { token_id, is_public, ..request::of_client(request) },
                )
                .await?;
            if is_public && request.mount.is_auth() {
                return Box::pin(login::conclude(self, reply, request)).await;
            }
            response::for_client(reply, request, false).map_err(|reply| {
                self.if_fenced(&reply.error).unwrap_or_else(|| packed::pack_error(reply))
            })
        })
    }

    fn help<'a>(&'a self, path: &'a str) -> Pending<'a, Option<Bytes>> {
        Box::pin(async move {
            let reply = self.send(request::internal("help", path)).await?;
            Ok(response::check(reply)?.map(|response| response.data))
        })
    }

    fn renew_lease<'a>(&'a self, lease: &'a Lease, increment_ms: u64) -> Pending<'a, Renewed> {
        Box::pin(async move {
            copy::check_renewal(&self.scope, lease)?;
            let issued = self.wall_time(lease.issued_ms, lease.now_ms)?;
            let request = request::of_lease("renew", lease, "", increment_ms, issued)?;
            let data = request.data.clone();
            response::renewed_lease(self.send(request).await?, data)
        })
    }

    fn revoke_lease<'a>(&'a self, lease: &'a Lease, id: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let issued = self.wall_time(lease.issued_ms, lease.now_ms)?;
            let request = request::of_lease("revoke", lease, id, 0, issued)?;
            // An import brings Vault's leases of KV reads, which the plugin always refuses to revoke.
            let is_empty = request.secret.as_ref().is_some_and(|secret| secret.internal == "null");
            let reply = self.send(request).await?;
            if is_empty { Ok(()) } else { response::check(reply).map(drop) }
        })
    }

    fn renew_login<'a>(
        &'a self,
        request: &'a PluginRequest<'a>,
        token: &'a TokenRecord,
    ) -> Pending<'a, Renewed> {
        Box::pin(async move {
            let issued = self.wall_time(token.created_ms, request.routed.now_ms)?;
            response::renewed_login(self.send(request::of_token(request, token, issued)?).await?)
        })
    }
}
