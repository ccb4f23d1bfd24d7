//! Aliases for public names of earlier releases.

use conclave_proto::v1;

use crate::{Quarantined, StartupHandshake};

/// See [`StartupHandshake`].
#[deprecated = "use `StartupHandshake`"]
pub type Greeter = StartupHandshake;

/// See [`Quarantined`].
#[deprecated = "use `Quarantined`"]
pub type StaysOut = Quarantined;

#[doc(hidden)]
impl StartupHandshake {
    #[deprecated = "use `run`"]
    pub async fn greet(&self) -> Result<(), Quarantined> {
        self.run().await
    }

    #[deprecated = "use `respond`"]
    #[must_use]
    pub fn on_greet(&self, request: &v1::GreetRequest) -> v1::GreetReply {
        self.respond(request)
    }

    #[deprecated = "use `needs_new_snapshot`"]
    #[must_use]
    pub fn owes_snapshot(&self, request: &v1::FetchSnapshotRequest) -> bool {
        self.needs_new_snapshot(request)
    }
}
