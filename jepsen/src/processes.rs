//! The processes of a cluster under test.

use std::ops::{Deref, DerefMut};

use conclave_testkit::Cluster;

/// The test kit's cluster. When a failed test drops it, the nodes' panics and unexpected exits are
/// printed. The test kit would panic instead, which would hide the test's own error.
pub(crate) struct Processes(pub(crate) Cluster);

impl Drop for Processes {
    fn drop(&mut self) {
        if let Err(error) = self.0.check() {
            println!("   {error}");
        }
    }
}

impl Deref for Processes {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.0
    }
}

impl DerefMut for Processes {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.0
    }
}
