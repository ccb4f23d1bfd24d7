//! Items for the other crates of this workspace. They are outside the compatibility promise.

use conclave_mount::internal::{Claim, Coverage};

/// The coverage of an auth method that rotates its own credential at a cloud provider.
pub const CLOUD_AUTH_COVERAGE: Coverage = Coverage {
    trash: Claim::HOOK,
    restore: Claim::HOOK,
    promotion: Claim::HOOK,
    history: Claim::HOOK,
    sync: Claim::NotApplicable("an auth method returns no secret"),
    pause: Claim::HOOK,
    password_check: Claim::Manual("test the credentials of plugins and clouds by hand"),
};
