//! The remedies for the problems of a node, and for the states of the whole cluster.

macro_rules! remedies {
    ($($name:ident $text:literal $(=> $command:literal)?;)*) => {
        /// A remedy without arguments. Most need work on a machine, which no command can do.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum NodeRemedy {
            $(#[doc = $text] $name,)*
        }

        impl NodeRemedy {
            pub(super) fn text_and_command(self) -> (String, Option<String>) {
                match self {
                    $(Self::$name => ($text.into(), None$(.or(Some($command.into())))?),)*
                }
            }
        }
    };
}

remedies! {
    Rejoin
        "Stop the node, run `conclaved rejoin` on its machine, and start it.";
    JoinOrInitialize
        "If the node should join a cluster, read its log for the cause. Run `conclave operator \
         init` only to create a new, empty cluster.";
    ReadLog
        "If the node does not make progress, read its log for the cause.";
    RestoreQuorum
        "Start a majority of the voters, and let them connect to each other's cluster \
         ports.";
    StartMember
        "Start the member, or repair its network. If it is gone for good, remove it \
         with `conclave operator members remove`.";
    RepairVoters
        "Repair the voters that `conclave operator members` shows as unhealthy before \
         you restart any other.";
    OpenClusterPort
        "Let the members connect to each other's cluster ports; check firewalls and \
         `cluster_addr`.";
    RepairLeader
        "Solve the leader's other problems in this list.";
    FreeDiskSpace
        "Enlarge the node's volume, delete other files, or raise `data_bytes_max`. Deleted \
         data frees its space only when you erase it with `conclave trash purge`, or by a shorter \
         retention with `-delay=false`.";
    UseFasterDisk
        "Move other work off the node's disk, or give it a faster one.";
    RepairAuditDevice
        "Repair the device's file, disk or receiver; the node's log has the error. It \
         reconnects by itself.";
    RepairSeal
        "Put the node's seal key back, or repair its key service. Do not restart any \
         node until then.";
    RepairSealAndWait
        "Put the node's seal key back, or repair its key service. The node then unseals \
         itself.";
    RevertOrMigrateSeal
        "Put the previous seal key back. If the change is intended, run `conclave \
         operator unseal -migrate` on the leader.";
    CorrectClock
        "Correct the node's clock. If it is right and the cluster time is ahead, run \
         `conclave operator clock set-back`.";
    ConfirmClock
        "If the new time is right, confirm it. Otherwise correct the clocks, and run \
         `conclave operator clock set-back`."
        => "conclave operator clock confirm";
    SetClockBack
        "If the nodes' clocks are right, set the cluster time back to them."
        => "conclave operator clock set-back";
    Resume
        "Resume the cluster once the reason for the pause is gone."
        => "conclave operator resume";
    ResumeCopy
        "If the original cluster is gone for good, run `conclave operator resume`. \
         Otherwise both would change the same external accounts.";
    EndDrill
        "A drill is never resumed. Delete it when you have finished.";
    ReplaceCertificate
        "Replace the listener's certificate and key files, which the node reloads by \
         itself. With `tls_auto`, remove the cause that the problem names.";
    AllowChildProcesses
        "Raise the node's limits on memory and processes, or relax its sandbox.";
    InstallPlugins
        "Copy the registered plugin files into the node's `plugin_directory`; its log \
         names them.";
    ReviewLostWrites
        "Review `conclave operator region lost-writes list`, and then acknowledge the \
         report."
        => "conclave operator region lost-writes acknowledge";
    FenceLostMembers
        "Let the lost members reach this cluster. Give up one that is destroyed with \
         `conclave operator region forget`.";
    EndRival
        "Stop a rehearsal's copy, or end one of the clusters with `conclave operator \
         region yield`.";
    RemoveJoinSecret
        "Remove `join_secret_file` from the tiebreaker, and replace the secret on the \
         other nodes.";
}
