//! Items for the other crates of this workspace. They are outside the compatibility promise.

use conclave_mount::internal::consequence::{Consequence, Kind, state};
use conclave_mount::internal::{Claim, Coverage, NO_MANAGED_KEYS};
use conclave_mount::{Context, EngineError};
use prost::Message;

/// The coverage of an auth method that rotates its own credential at a cloud provider.
pub const CLOUD_AUTH_COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("an auth method returns no secret"),
    pause: Claim::HOOK,
    password_check: Claim::Manual("test the credentials of plugins and clouds by hand"),
    managed_keys: NO_MANAGED_KEYS,
};

/// The rows that mark the static roles with two accounts. A repair must ignore them. They outlive
/// their roles, which the trash may bring back.
pub const ALTERNATING_ROWS: &str = "alternating/:name";

/// Checks whether the static role `name` shares an account with another, if one of the two has two
/// accounts. Each would break the other's credential.
///
/// A role with one account reads only the marked roles, so that such roles can be created
/// concurrently.
///
/// # Errors
/// The role shares an account. Also as a write.
pub fn claim_accounts<R: Message + Default>(
    cx: &mut Context<'_>,
    name: &str,
    has_two: bool,
    shares_account: impl Fn(&R) -> bool,
) -> Result<(), EngineError> {
    let directory = if has_two { "static-roles" } else { "alternating" };
    let others = cx.storage().list(directory, None, COMPARED_ROLES_MAX)?.names;
    let mark = format!("alternating/{name}");
    if has_two {
        cx.store(&mark, &true)?;
    } else if others.iter().any(|other| other == name) {
        cx.delete(&mark)?;
    }
    for other in others.iter().filter(|other| *other != name) {
        if cx.load::<R>(&format!("static-roles/{other}"))?.is_some_and(|it| shares_account(&it)) {
            let message = format!(
                "the static role '{other}' already rotates the account in 'username' or \
                 'alternate_username', so each role would break the other's credential"
            );
            return Err(EngineError::invalid(message));
        }
    }
    Ok(())
}

/// States a consequence if a manual rotation ends a previous credential that clients may still
/// hold. `replaced_ms` is the wall time at which it stopped being the current one.
pub fn warn_of_short_overlap(cx: &mut Context<'_>, replaced_ms: u64) {
    let seconds = cx.wall_time_ms().saturating_sub(replaced_ms) / 1000;
    if seconds < OVERLAP_SECONDS_MIN {
        let message = format!(
            "this rotation ends the credential that was current until {seconds} s ago, so clients \
             that have not read its replacement can no longer log in"
        );
        state(cx.storage(), Consequence::new(Kind::LockedOut, message));
    }
}

/// Each one is a condition of the commit.
const COMPARED_ROLES_MAX: usize = 1000;
/// The default interval at which Vault's agent reads a secret again.
const OVERLAP_SECONDS_MIN: u64 = 300;
