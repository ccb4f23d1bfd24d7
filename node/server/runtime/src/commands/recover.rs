//! `conclaved recover`: after the loss of a quorum, summarizes a surviving node's data and makes it
//! the only member.

use std::path::PathBuf;

use super::{check_owner, config_flags};
use crate::config::{NodeConfig, Overrides};
use crate::data_dir::layout::TIEBREAKER_MARKER;
use crate::recovery::{Found, Survivor};

/// `conclaved recover`
#[derive(clap::Args)]
pub struct Arguments {
    /// The node's configuration file or directory, as for `conclaved server`.
    #[arg(long, value_name = "PATH", required = true)]
    config: Vec<PathBuf>,
    /// Performs the recovery. Without this flag, the node's state is only shown.
    #[arg(long)]
    confirm: bool,
    /// Marks a copy of a member's data for good as a rehearsal, which never calls production.
    #[arg(long)]
    rehearsal: bool,
}

/// Summarizes the node's data. With `--confirm`, makes it the only member.
///
/// # Errors
/// The node is running or is not a member, or its disk is damaged or cannot be written.
pub fn run(arguments: Arguments) -> anyhow::Result<()> {
    let config = NodeConfig::load(&arguments.config, &Overrides::from_environment())?;
    check_owner(&config.storage.path)?;
    let mut survivor = Survivor::lock(&config.storage)?;
    let found = survivor.found().clone();
    print!("{}", describe(&found));
    survivor.check_startable()?;
    if !arguments.confirm {
        println!(
            "\nNothing was changed. Compare the survivors: the one with the highest last entry (term first,"
        );
        println!(
            "then index) lost least. Stop every node that is to be cut off, then run this there with --confirm."
        );
        return Ok(());
    }
    anyhow::ensure!(
        !config.storage.path.join(TIEBREAKER_MARKER).try_exists()?,
        "a tiebreaker cannot be unsealed: move its data to a machine that may hold keys, delete \
         {TIEBREAKER_MARKER} there, and recover with the cluster's seal in the configuration"
    );
    anyhow::ensure!(
        !config.labels.tiebreaker,
        "a tiebreaker cannot be the only member: remove `tiebreaker` from the configuration"
    );
    let is_rehearsal = arguments.rehearsal || survivor.is_marked();
    if is_rehearsal {
        survivor.rehearse()?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let recovery = runtime.block_on(survivor.recover(&config.audit))?;
    println!(
        "\nThis node is now the only member, in epoch {} from entry {} on. Start it:",
        recovery.epoch, recovery.log_id.index
    );
    println!("  conclaved server{}", config_flags(&arguments.config));
    println!("{}", if is_rehearsal { REHEARSAL } else { NEXT_STEPS });
    println!("The recovery is recorded in node/recoveries.");
    Ok(())
}

fn describe(found: &Found) -> String {
    let id = |id: Option<conclave_proto::v1::LogId>| {
        id.map_or("none".to_owned(), |id| format!("{} of term {}", id.index, id.term))
    };
    let mut text = format!(
        "node           {} (id {})\ncluster        {}\nepoch          {}\nvote           {}\nlast entry     {}\napplied entry  {}\nsnapshot       {}\n",
        found.name,
        found.node_id,
        found.cluster_id,
        found.epoch,
        found.vote.map_or("none".to_owned(), |vote| format!(
            "term {}, for node {}",
            vote.term, vote.node_id
        )),
        id(found.last),
        id(found.applied),
        id(found.snapshot),
    );
    if let Some(why) = &found.out {
        text += &format!("stays out      {why}\n");
    }
    for member in &found.members {
        let role = if found.voters.contains(&member.node_id) { "voter" } else { "learner" };
        let fate = if member.node_id == found.node_id { "stays" } else { "is cut off" };
        text += &format!(
            "member         {} (id {}, {role}, {}) {fate}\n",
            member.name, member.node_id, member.cluster_addr
        );
    }
    text
}

const NEXT_STEPS: &str = "\
Unseal it as usual. It fences the other members, which then return as read replicas and upload
the writes that only they had. To have one return as a voter instead, run this before it starts:
  conclaved rejoin --config FILE
Give up on a member whose data is gone with `conclave operator region forget NAME`.";
const REHEARSAL: &str =
    "Unseal it as usual. It is a rehearsal: it calls no other member and no external system.";

#[cfg(test)]
mod tests {
    use conclave_proto::v1;

    use super::*;

    #[test]
    fn the_summary_shows_which_members_stay() {
        let member = |node_id, name: &str| v1::Member {
            node_id,
            name: name.to_owned(),
            cluster_addr: format!("10.0.0.{node_id}:8201"),
            ..v1::Member::default()
        };
        let found = Found {
            node_id: 4,
            name: "b".into(),
            cluster_id: "0a".into(),
            epoch: 2,
            vote: Some(v1::Vote { term: 7, node_id: 4, committed: true }),
            last: Some(v1::LogId { term: 7, leader_id: 4, index: 90 }),
            members: vec![member(1, "a"), member(4, "b")],
            voters: vec![1],
            ..Found::default()
        };
        let text = describe(&found);
        for line in [
            "node           b (id 4)",
            "epoch          2",
            "vote           term 7, for node 4",
            "last entry     90 of term 7",
            "applied entry  none",
            "member         a (id 1, voter, 10.0.0.1:8201) is cut off",
            "member         b (id 4, learner, 10.0.0.4:8201) stays",
        ] {
            assert!(text.lines().any(|got| got == line), "no line {line:?} in\n{text}");
        }
    }
}
