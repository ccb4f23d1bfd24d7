//! Userpass for the tests that are not about hashing, at a sixty-fourth of the cost.

use std::sync::Arc;

use conclave_auth::Userpass;
use conclave_mount::Workers;

pub(crate) fn userpass(workers: Arc<dyn Workers>) -> Userpass {
    Userpass::new(Arc::new(CheapHashes(workers)))
}

struct CheapHashes(Arc<dyn Workers>);

impl Workers for CheapHashes {
    fn start(&self, work: Box<dyn FnOnce() + Send>) -> bool {
        self.0.start(work)
    }

    fn offload(&self) -> bool {
        self.0.offload()
    }

    fn danger_allows_cheap_hashes(&self) -> bool {
        true
    }
}
