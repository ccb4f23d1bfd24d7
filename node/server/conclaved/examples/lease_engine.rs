//! A server with a custom secrets engine that only issues leases. The crate's manifest shows how to
//! run it. Fault tests and lease benchmarks use it in place of `conclaved`.
//!
//! Every node of a cluster must run the same program, so `dev` starts its nodes from this one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::{Parser, Subcommand};
use conclave_mount::effects::{Effects, SHOWS, USES};
use conclave_mount::{
    Engine, EngineError, Lease, MountOptions, NewLease, Operation, Request, Response, Route,
    Storage,
};
use conclave_server::commands::{dev, server};
use futures::future::{BoxFuture, FutureExt};
use serde_json::json;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A server with an engine that issues leases.
#[derive(Parser)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs one node from a configuration file.
    Server(server::Arguments),
    /// Starts a whole cluster on this machine.
    Dev(dev::Arguments),
}

/// `for/<seconds>` issues a lease with that TTL, and `until/<ms>` one that expires at that time.
#[derive(Default)]
struct LeaseEngine {
    /// The number of leases that this node has revoked.
    revoked: AtomicU64,
}

impl Engine for LeaseEngine {
    fn kind(&self) -> &'static str {
        "lender"
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        const ROUTES: &[Route] = &[
            Route::new("for/:seconds", &[Operation::Read], "Issue a lease with a TTL.")
                .concurrent(),
            Route::new("until/:ms", &[Operation::Read], "Issue a lease with an expiry time.")
                .concurrent(),
            Route::new("returned", &[Operation::Read], "Count the revoked leases.").concurrent(),
        ];
        ROUTES
    }

    fn effects(&self, _: &MountOptions, _: Operation, pattern: &str) -> Option<&Effects> {
        Some(if pattern == "returned" { &SHOWS } else { &USES })
    }

    fn handle<'a>(
        &'a self,
        request: &'a Request,
        _: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        let Some((kind, number)) = request.path.split_once('/') else {
            let count = self.revoked.load(Ordering::Relaxed);
            return async move { Response::json(&json!({"lease_count": count})) }.boxed();
        };
        let number: u64 = number.parse().unwrap_or(0);
        let ttl_ms = match kind {
            "until" => number.saturating_sub(request.now_ms),
            _ => number * 1000,
        };
        let lease = NewLease { ttl_ms, renewable: true, ..NewLease::default() };
        let response = Response::json(&json!({"user": hex::encode(request.unique)}));
        async move { Ok(response?.with_lease(lease)) }.boxed()
    }

    fn revoke<'a>(
        &'a self,
        _: &'a Lease,
        _: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        self.revoked.fetch_add(1, Ordering::Relaxed);
        async { Ok(()) }.boxed()
    }
}

fn main() -> anyhow::Result<()> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    match Arguments::parse().command {
        Command::Server(arguments) => {
            let mut plugins = conclave_server::plugins();
            plugins.engines.push(Arc::new(LeaseEngine::default()));
            arguments.run(plugins)
        }
        Command::Dev(arguments) => dev::run(arguments),
    }
}
