//! The commands that set up a server on this machine: `conclaved setup`, `add-node`,
//! `configure` and `recover-admin`.
//!
//! They write an ordinary configuration and send ordinary requests, so a node does not know that it
//! was set up this way. Only `configure` changes a file of the operator's. They store no share,
//! token or link, and can be repeated after a kill at any point.

// The commands.
mod add_node;
mod configure_command;
mod recover_admin;
mod setup;

// The steps of `setup`.
mod adoption;
mod cluster;
mod configure;
mod report;
mod settings;

// What the commands share.
mod account;
mod api;
mod invitation;
mod join_code;
mod layout;
mod offsite;
mod seal;
mod terminal;

pub use add_node::AddNode;
pub use configure_command::Configure;
pub use recover_admin::RecoverAdmin;
pub use setup::Setup;

/// Runs `work` in a new runtime. Its threads inherit the caller's user.
fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let outcome = runtime.block_on(Box::pin(work));
    runtime.shutdown_background();
    outcome
}
