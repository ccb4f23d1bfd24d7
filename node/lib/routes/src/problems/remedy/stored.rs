//! The texts and commands for problems of the stored state, and of readiness.

use conclave_wire::internal::shell_argument as quoted;

type Steps = (String, Option<String>);

pub(super) fn retry_revocations(accessor: &str) -> Steps {
    let text = "Restore access to the external system; `conclave lease failing` lists each lease. \
                Revocations are retried by themselves, or at once with this command.";
    (text.into(), Some(format!("conclave lease retry {}", quoted(accessor))))
}

pub(super) fn correct_job() -> Steps {
    let text = "Correct the cause, at the external system or in the mount's settings. The job is \
                retried by itself, and a successful rotation on request clears the problem too.";
    (text.into(), None)
}

pub(super) fn dismiss_calls(ids: &[String]) -> Steps {
    let text = "Look for what the calls in `conclave lease unknown` have left at the external \
                system, and remove it. Then dismiss them.";
    let ids = Vec::from_iter(ids.iter().map(|id| quoted(id))).join(" ");
    (text.into(), Some(format!("conclave lease dismiss {ids}")))
}

pub(super) fn replace_issuer(path: &str) -> Steps {
    let text = format!(
        "Create a new issuer, let clients trust it, and make the mount's roles use it. Then retire \
         this one with `conclave patch {} usage=crl-signing,ocsp-signing`.",
        quoted(path)
    );
    (text, None)
}

pub(super) fn reach_managed_key(path: &str) -> Steps {
    let text = format!(
        "Send `conclave read {}` to this node with -address: the field device_error has the cause. \
         Repair the device or the node's access to it, or correct the key's settings. The node \
         retries by itself.",
        quoted(path)
    );
    (text, None)
}

pub(super) fn renew_crl(mount: &str) -> Steps {
    let text = "Make the managed key available to the mount on the leader again. The CRL is then \
                signed by itself, or at once with this command.";
    (text.into(), Some(format!("conclave read {}", quoted(&format!("{mount}crl/rotate")))))
}

pub(super) fn retry_sync(destination: &str) -> Steps {
    let destination = quoted(destination);
    let text = format!(
        "Correct the errors that `conclave sync status {destination}` shows. Items are retried by \
         themselves, or at once with this command."
    );
    (text, Some(format!("conclave sync reconcile {destination}")))
}

pub(super) fn release_held(destination: &str) -> Steps {
    let destination = quoted(destination);
    let text = format!(
        "Write the current values of the secrets that `conclave sync status {destination}` shows \
         as held. Or, if the cluster's values are right, overwrite the copies with this command."
    );
    (text, Some(format!("conclave sync reconcile --release-held {destination}")))
}

pub(super) fn delete_orphaned(destination: &str) -> Steps {
    let destination = quoted(destination);
    let text = format!(
        "Write again the secrets that `conclave sync status {destination}` shows as orphaned. Or, \
         if nothing uses the copies, delete them with this command."
    );
    (text, Some(format!("conclave sync reconcile --delete-orphaned {destination}")))
}

pub(super) fn release_deletions(destination: &str) -> Steps {
    let destination = quoted(destination);
    let text = format!(
        "If the change was a mistake, bring back the secrets that `conclave sync status \
         {destination}` shows as retained. Otherwise, delete their copies with this command."
    );
    (text, Some(format!("conclave sync reconcile --release-deletions {destination}")))
}

pub(super) fn attach_source(command: &str) -> Steps {
    let text = "Another mount has the source's path now. Sync its secrets with this command.";
    (text.into(), Some(command.to_owned()))
}

pub(super) fn remove_source(destination: &str, path: &str) -> Steps {
    let text = "Restore the mount if `conclave trash list` shows it. Otherwise, remove the source \
                with this command.";
    (text.into(), Some(format!("conclave sync remove {} {}", quoted(destination), quoted(path))))
}

pub(super) fn confirm_sync(destination: &str) -> Steps {
    let destination = quoted(destination);
    let text = format!(
        "Check the address and the sources that `conclave sync plan --confirm {destination}` shows. \
         Disconnect the destination, or become its owner with this command."
    );
    (text, Some(format!("conclave sync reconcile --confirm {destination}")))
}

pub(super) fn confirm_channel(channel: &str) -> Steps {
    let path = quoted(&format!("sys/notifications/channels/{channel}")).to_string();
    let text = format!(
        "Check the address that `conclave read {path}` shows. Delete the channel, or become its \
         owner with this command."
    );
    (text, Some(format!("conclave write -force {path}")))
}

pub(super) fn resend_notification(channel: &str) -> Steps {
    let text = "Repair the receiver, or correct the channel's settings. The message is sent again \
                within a minute, or at once with this command.";
    let path = format!("sys/notifications/channels/{channel}");
    (text.into(), Some(format!("conclave write -force {}", quoted(&path))))
}

pub(super) fn rotate_secrets() -> Steps {
    let text = "Give new values to the secrets that `conclave access hygiene --kind old_secret` \
                lists, or correct their max_age.";
    (text.into(), None)
}

pub(super) fn revoke_token(accessor: &str) -> Steps {
    let text = "Make sure that an administrator can log in without the token, and that nothing \
                needs it or its child tokens. Then revoke them.";
    (text.into(), Some(format!("conclave token revoke --accessor -- {}", quoted(accessor))))
}

pub(super) fn finish_departure(id: &str) -> Steps {
    let text = "Do or dismiss the tasks that this command lists, and then run it again.";
    (text.into(), Some(format!("conclave people tasks {}", quoted(id))))
}

pub(super) fn resolve_listed() -> Steps {
    ("Resolve the listed problems with this ID. The others then take their place.".into(), None)
}

pub(super) fn enable_audit() -> Steps {
    let text = "Add an `audit` block to each node's configuration. Or send the records to the \
                nodes' standard output with this command.";
    (text.into(), Some("conclave audit enable --path stdout file file_path=stdout".into()))
}

pub(super) fn enable_safeguards() -> Steps {
    let text = "See what changes with `conclave operator safeguards`, then turn them on.";
    (text.into(), Some("conclave operator safeguards on".into()))
}

pub(super) fn invite_administrator() -> Steps {
    let text = "Invite another person, under their own name instead of `deputy`. They count once \
                they have accepted.";
    (text.into(), Some("conclave people invite deputy --role admin".into()))
}

pub(super) fn automate_renewal() -> Steps {
    let text = "Set `tls_auto = true` on the listener. Or let an ACME client or cert-manager keep \
                its files current, with certificates that last at most 100 days.";
    (text.into(), None)
}
