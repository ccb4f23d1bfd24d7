//! One at a time.

use super::*;

#[test]
fn a_second_restore_is_told_to_wait() {
    let place = tempfile::tempdir().expect("a temporary directory");
    let backups = Backups::open(place.path()).expect("room");
    let first = backups.begin_restore().expect("nobody else restores");
    assert!(backups.begin_restore().is_err_and(|error| error.code == ErrorCode::Busy));
    drop(first);
    assert!(backups.begin_restore().is_ok());
}
