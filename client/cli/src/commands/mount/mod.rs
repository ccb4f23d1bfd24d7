//! The subcommands that `conclave secrets` and `conclave auth` share.

mod disable;
mod enable;
mod kind;
mod list;
mod relocate;
mod settings;
mod tune;

pub(super) use disable::Disable;
pub(super) use enable::Enable;
pub(super) use kind::Kind;
pub(super) use list::List;
pub(super) use relocate::Relocate;
pub(super) use tune::Tune;
