//! Leases on users of a real Redis, with the node killed between any two steps.

use crate::{linted, needs, step};

/// Runs the test.
///
/// # Errors
/// Redis is missing, or the test fails.
pub(crate) fn run() -> anyhow::Result<()> {
    needs::programs(&["redis-server"])?;
    // With `-p`, cargo would select other features and rebuild the dependencies.
    let mut test = linted::cargo(&["test", "--workspace", "--locked", "--test", "server"]);
    test.args(["--", "--ignored", "external_leases::"]);
    step::run("users of Redis", test)
}
