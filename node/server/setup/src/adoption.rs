//! Puts a member's shared settings into the configuration of a joining node.

use std::path::Path;

use conclave_runtime::config::NodeConfig;
use conclave_runtime::config::internal::{self, Directories, Setting, SharedSettings};
use serde::Serialize;

use crate::layout::Layout;

/// What a joining node took, for its operator.
#[derive(Default, Serialize)]
pub(crate) struct Adoption {
    /// The names of the settings that the member sets, or that differ from setup's.
    taken: Vec<String>,
    /// Setup's own blocks that the member does not have.
    left_out: Vec<String>,
    not_taken: Vec<Refusal>,
}

#[derive(Serialize)]
struct Refusal {
    name: String,
    reason: String,
}

impl Adoption {
    /// Makes `text`, which is setup's default configuration, agree with `member`. With
    /// `keeps_backups`, its schedules stay although the member lacks them.
    pub(crate) fn apply(
        layout: &Layout,
        text: &mut String,
        member: &SharedSettings,
        keeps_backups: bool,
    ) -> anyhow::Result<Self> {
        let directory = std::slice::from_ref(&layout.directory);
        let own = SharedSettings::of(&NodeConfig::parse(text, &layout.directory)?, directory);
        let (defaults, mut adoption) = (SharedSettings::defaults(), Self::default());
        for setting in own.settings.iter().filter(|it| member.get(&it.keys).is_none()) {
            if !keeps_backups || setting.schedule().is_none() {
                *text = internal::remove(text, &setting.keys)?;
                adoption.left_out.push(setting.name());
            }
        }
        // The service cannot write below its configuration.
        let config = own.directories.config.clone().filter(|_| !layout.is_service());
        let here = Directories { config, ..own.directories.clone() };
        // A directory that is mounted here too stays the same.
        let is_here = |path: &Path| layout.as_node(|| Ok(tempfile::tempfile_in(path)?)).is_ok();
        for setting in &member.settings {
            let outcome = match setting.moved([&member.directories, &here], &is_here) {
                Ok(moved) if own.get(&moved.keys) == Some(&moved) => Ok(()),
                Ok(moved) => with_setting(layout, text, &moved).map(|new| *text = new),
                Err(obstacle) => Err(obstacle.into()),
            };
            let name = setting.name();
            match outcome {
                Ok(())
                    if [&defaults, &own]
                        .iter()
                        .all(|it| it.get(&setting.keys) == Some(setting)) => {}
                Ok(()) => adoption.taken.push(name),
                Err(error) => adoption.not_taken.push(Refusal { name, reason: error.to_string() }),
            }
        }
        Ok(adoption)
    }

    /// Prints the outcome as notes.
    pub(crate) fn print(&self) {
        if !self.taken.is_empty() {
            eprintln!("Took the cluster's settings: {}.", self.taken.join(", "));
        }
        if !self.left_out.is_empty() {
            eprintln!("Left out, as on the other node: {}.", self.left_out.join(", "));
        }
        for Refusal { name, reason } in &self.not_taken {
            eprintln!("warning: did not take `{name}`, because {reason}; copy it by hand");
        }
    }
}

/// Fails for a setting that this release does not know, or whose file another one has.
fn with_setting(layout: &Layout, text: &str, setting: &Setting) -> anyhow::Result<String> {
    // Setup's comment on a block describes its own values.
    let hcl = setting.to_hcl(Some(&layout.directory));
    let rest =
        if hcl.contains('\n') { internal::remove(text, &setting.keys)? } else { text.into() };
    let new = internal::set(&rest, &hcl)?;
    NodeConfig::parse(&new, &layout.directory)?;
    Ok(new)
}

/// Setup prints this if it got no shared settings.
pub(crate) const NONE_SENT: &str = "the other node or the code is of another release, so no \
    settings were taken; repeat that node's own edits here, and check with `conclave doctor`";
