//! A node with an engine of one's own, which does nothing but lend. Every node of a cluster must run the
//! same program, so `dev` starts nodes of this one.
//!
//! ```text
//! cargo run -p conclave-server --example lender -- dev
//! conclave secrets enable -path=lend lender
//! conclave read lend/for/60
//! ```
//!
//! Fault tests and measurements of leases run it in the place of `conclaved`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::{Parser, Subcommand};
use conclave_mount::{
    Engine, EngineError, Lease, MountOptions, NewLease, Operation, Request, Response, Route,
    Storage,
};
use conclave_server::commands::{dev, server};
use futures::future::{BoxFuture, FutureExt};
use serde_json::json;

#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A node that lends.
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

/// `for/<seconds>` lends for so long, `until/<ms>` until then.
#[derive(Default)]
struct Lender {
    /// Leases that this node has taken back.
    returned: AtomicU64,
}

impl Engine for Lender {
    fn kind(&self) -> &'static str {
        "lender"
    }

    fn routes(&self, _: &MountOptions) -> &'static [Route] {
        const ROUTES: &[Route] = &[
            Route::new("for/:seconds", &[Operation::Read], "Lends for so long.").apart(),
            Route::new("until/:ms", &[Operation::Read], "Lends until then.").apart(),
            Route::new("returned", &[Operation::Read], "How many the leader took back.").apart(),
        ];
        ROUTES
    }

    fn handle<'a>(
        &'a self,
        request: &'a Request,
        _: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<Response, EngineError>> {
        let Some((kind, number)) = request.path.split_once('/') else {
            let count = self.returned.load(Ordering::Relaxed);
            return async move { Response::json(&json!({"lease_count": count})) }.boxed();
        };
        let number: u64 = number.parse().unwrap_or(0);
        let ttl_ms = match kind {
            "until" => number.saturating_sub(request.now_ms),
            _ => number * 1000,
        };
        let lease = NewLease { ttl_ms, renewable: true, ..NewLease::default() };
        let answer = Response::json(&json!({"user": hex::encode(request.unique)}));
        async move { Ok(answer?.lend(lease)) }.boxed()
    }

    fn revoke<'a>(
        &'a self,
        _: &'a Lease,
        _: &'a mut dyn Storage,
    ) -> BoxFuture<'a, Result<(), EngineError>> {
        self.returned.fetch_add(1, Ordering::Relaxed);
        async { Ok(()) }.boxed()
    }
}

fn main() -> anyhow::Result<()> {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    rustix::process::umask(rustix::fs::Mode::RWXG | rustix::fs::Mode::RWXO);
    match Arguments::parse().command {
        Command::Server(arguments) => {
            server::run_with(arguments, vec![Arc::new(Lender::default())])
        }
        Command::Dev(arguments) => dev::run(arguments),
    }
}
