//! `conclave namespace`: manages the children of the current namespace.

mod create;
mod delete;
mod list;
mod lock;
mod lookup;
mod patch;
mod routes;
mod unlock;

use clap::Subcommand;
use conclave_sdk::Operation;

use crate::{Context, Failure, Output};

#[derive(Debug, Subcommand)]
pub(crate) enum Namespace {
    /// List child namespaces
    List(list::List),
    /// List child namespaces recursively
    Scan(list::List),
    /// Create a namespace
    Create(create::Create),
    /// Show a namespace
    Lookup(lookup::Lookup),
    /// Update a namespace's custom metadata
    Patch(patch::Patch),
    /// Delete a namespace and all its data
    Delete(delete::Delete),
    /// Lock a namespace and its descendants against all requests
    Lock(lock::Lock),
    /// Unlock a namespace
    Unlock(unlock::Unlock),
}

impl Namespace {
    pub(crate) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        match self {
            Self::List(list) => list.run(Operation::List, context).await,
            Self::Scan(list) => list.run(Operation::Scan, context).await,
            Self::Create(create) => create.run(context).await,
            Self::Lookup(lookup) => lookup.run(context).await,
            Self::Patch(patch) => patch.run(context).await,
            Self::Delete(delete) => delete.run(context).await,
            Self::Lock(lock) => lock.run(context).await,
            Self::Unlock(unlock) => unlock.run(context).await,
        }
    }
}
