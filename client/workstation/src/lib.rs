//! What the CLI keeps and runs on a developer's machine: profiles, project files, drafts, offline
//! copies, in-memory files and process trees.
//!
//! **A file in a repository never selects a server**, and no secret's value is written to a disk
//! unencrypted. The crate sends no request and knows no command-line flag's value.

mod draft;
mod files;
mod hidden_input;
mod invitation;
mod memory_files;
mod offline;
mod process_tree;
mod profile;
mod project;
mod saved_epoch;
pub mod values;

pub use draft::{Draft, merge};
pub use hidden_input::read_hidden;
pub use invitation::Invitation;
pub use memory_files::MemoryFiles;
pub use offline::OfflineCopies;
pub use process_tree::ProcessTree;
pub use profile::{Profile, Profiles, SignIn};
pub use project::{Project, can_divert_token};
pub use saved_epoch::SavedEpoch;

/// A problem with a local file or its content. The message contains no secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Error(String);

impl Error {
    /// Makes the error "`path`: cause".
    fn file<E: std::fmt::Display>(path: &std::path::Path) -> impl Fn(E) -> Self {
        move |cause| Self(format!("{}: {cause}", path.display()))
    }
}
