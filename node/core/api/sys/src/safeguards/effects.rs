//! The defaults that `safeguards` changes.
//!
//! A feature that calls `safeguards::is_on` adds a row here, and the same row to the table in
//! `docs/operate/safeguards.md`. A test compares the two.

use conclave_routes::safeguards::Effect;

/// Lists the effects as the API returns them.
pub(super) fn all() -> Vec<Effect> {
    let effect = |row: &Row| Effect {
        name: row.name.into(),
        when: row.when.into(),
        off: row.off.into(),
        on: row.on.into(),
    };
    EFFECTS.iter().map(effect).collect()
}

/// The constant form of an [`Effect`].
struct Row {
    name: &'static str,
    when: &'static str,
    off: &'static str,
    on: &'static str,
}

const EFFECTS: &[Row] = &[
    Row {
        name: "login-lifetime",
        when: "`people invite` or `project grant -application` creates a login",
        off: "Its tokens can be renewed up to the mount's maximum TTL, with a warning",
        on: "It gets a `token_max_ttl` of 24 hours",
    },
    Row {
        name: "orphan-lifetime",
        when: "An orphan token is created, and neither the request, its role nor the server sets a TTL",
        off: "It lasts 768 hours, with a warning",
        on: "It lasts 24 hours, including renewals",
    },
    Row {
        name: "personal-credentials",
        when: "A person loses the role through which they got a lease, link or wrapped response",
        off: "It stays valid, with a warning and a finding",
        on: "It ends",
    },
    Row {
        name: "held-credentials",
        when: "A secret ID, orphan token or user changes access, and its maker has lost the role that made it",
        off: "It succeeds with a warning",
        on: "It is refused until the credential is handed over",
    },
    Row {
        name: "recent-versions",
        when: "A KV secret without `max_versions` has over ten versions",
        off: "The oldest is erased, with a warning if the trash would still keep it",
        on: "A replaced version stays for the trash's retention, up to 100 versions and 512 KiB beyond the newest ten",
    },
    Row {
        name: "code-variables",
        when: "A secret or an override file sets a variable that runs code, and the user did not name it",
        off: "`run` and `agent generate-config` warn",
        on: "They omit or refuse it",
    },
    Row {
        name: "tracked-overrides",
        when: "Git tracks a project's `.conclave.ENVIRONMENT.env`",
        off: "`run` uses it with a warning",
        on: "`run` refuses without `-allow-tracked-overrides`",
    },
    Row {
        name: "nested-runs",
        when: "`conclave run` inherits a project's variable from an outer `run`, with another value",
        off: "The outer value wins, with a warning",
        on: "The inner project's value wins",
    },
    Row {
        name: "narrow-tokens",
        when: "`conclave token create -policy` creates a child of a token with an entity",
        off: "It also has the policies of the entity and its groups, with a warning",
        on: "It has only the named policies, unless you pass `-identity-policies`",
    },
    Row {
        name: "ambiguous-names",
        when: "A project or access command gets a name that belongs to one entity, while another entity logs in with it",
        off: "It uses the entity that has the name, with a warning",
        on: "It is refused until you use an ID",
    },
    Row {
        name: "removed-addresses",
        when: "`people remove` removes someone whose address has never signed in at a provider",
        off: "It can still sign in there, with a warning and a task",
        on: "It is blocked there",
    },
    Row {
        name: "new-key-in-trial",
        when: "During the trial after an import, a request stores a key that Vault lacks",
        off: "It succeeds with a warning",
        on: "It is refused until `operator resume -end-trial`",
    },
    Row {
        name: "restore-without-room",
        when: "A restore has no room to keep the state that it replaces",
        off: "It continues with a warning",
        on: "It is refused without `-discard-replaced`",
    },
    Row {
        name: "restore-before-rekey",
        when: "A restore goes back to before a rekey or a change of seal",
        off: "The backup's seal and shares apply again, unless you pass `-keep-seal`",
        on: "The current ones stay, unless you pass `-keep-seal=false`",
    },
    Row {
        name: "restore-deleted-object",
        when: "`lost-writes restore` would bring back an object that this cluster has deleted",
        off: "It restores the object with a warning",
        on: "It is refused without `-undelete`",
    },
    Row {
        name: "backups-fill-disk",
        when: "A scheduled backup does not fit, and its block does not set `thin_out`",
        off: "It fails until you free space",
        on: "Older backups are deleted to make room",
    },
    Row {
        name: "inherited-blocks",
        when: "A copy, a promotion, a metadata write or a path that is made again escapes a block from syncs or its mark",
        off: "The path can be synced, with a warning",
        on: "It is blocked until `sync unblock`",
    },
    Row {
        name: "recreated-role",
        when: "A user or role is created with the name of a deleted one",
        off: "It takes over the deleted one's tokens, with a warning",
        on: "The deleted one's tokens cannot be renewed, and keep their network restrictions",
    },
    Row {
        name: "sync-unknown-parameter",
        when: "The settings of a sync destination have an unknown parameter",
        off: "It gets a warning, unless its name is one for encryption, location or identity",
        on: "The write is refused",
    },
    Row {
        name: "sync-rotated-deletion",
        when: "A sync would delete a secret that AWS or Google rotates",
        off: "It is deleted, unless the platform has rotated it",
        on: "It stays, and its item fails",
    },
    Row {
        name: "sync-new-variables",
        when: "A GitLab or Vercel destination is created",
        off: "Its new variables are unmasked or readable, which the plan notes",
        on: "They are masked or sensitive where the platform allows it",
    },
    Row {
        name: "sync-total-size",
        when: "The sources of a Vercel destination exceed the platform's total size",
        off: "New variables are created, and the plan warns",
        on: "They are refused, and existing ones are still updated",
    },
    Row {
        name: "sync-rotated-secret",
        when: "A sync would write a secret that AWS or Google rotates",
        off: "It is written until the platform rotates it, which the plan notes",
        on: "The write is refused",
    },
    Row {
        name: "sync-null-values",
        when: "A source with `secret-key` is added without `-empty-values`, and a value is null",
        off: "The text `null` is sent, with a note and a finding",
        on: "An empty string is sent",
    },
    Row {
        name: "sync-malformed-keys",
        when: "A source with `secret-key` has a key with `=` or a line break in its name",
        off: "All of it becomes the copy's name, if the platform allows that",
        on: "It is not sent, and its item fails",
    },
    Row {
        name: "sync-node-credentials",
        when: "A sync destination begins to use the node's own credentials",
        off: "It succeeds with a warning",
        on: "It is refused until you set `allow_node_credentials`",
    },
    Row {
        name: "sync-deletion-limit",
        when: "A sync would delete over ten copies in ten minutes, and `max_deletions` is not set",
        off: "They are deleted",
        on: "They stay until `sync reconcile -release-deletions`",
    },
    Row {
        name: "sync-owner-lost-access",
        when: "The owner of a sync or notification channel loses a right that it needs",
        off: "It keeps sending, and is listed as a problem",
        on: "It is held until someone confirms it",
    },
    Row {
        name: "shorter-trash-retention",
        when: "`trash config` shortens the retention",
        off: "Older entries are erased at once, unless you pass `-delay`",
        on: "They are hidden, and erased after a day, unless you pass `-delay=false`",
    },
];
