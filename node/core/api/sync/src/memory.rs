//! The memory that the lanes of a tenant and of the node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory of all lanes of a top-level namespace, and of the node.
#[derive(Clone, Default)]
#[doc(hidden)]
pub struct Usage {
    pub tenant: Arc<AtomicUsize>,
    pub node: Arc<AtomicUsize>,
}

/// Memory that counts towards a [`Usage`] until this is dropped.
#[derive(Default)]
pub(crate) struct Charge {
    usage: Usage,
    bytes: usize,
}

impl Usage {
    /// Returns how many more bytes may be used before the tenant's or the node's limit is reached.
    pub(crate) fn room(&self) -> usize {
        let tenant = TENANT_BYTES_MAX.saturating_sub(self.tenant.load(Ordering::Relaxed));
        tenant.min(NODE_BYTES_MAX.saturating_sub(self.node.load(Ordering::Relaxed)))
    }
}

impl Charge {
    pub(crate) fn new(usage: Usage) -> Self {
        Self { usage, bytes: 0 }
    }

    pub(crate) fn usage(&self) -> &Usage {
        &self.usage
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn resize(&mut self, bytes: usize) {
        for total in [&self.usage.tenant, &self.usage.node] {
            total.fetch_add(bytes, Ordering::Relaxed);
            total.fetch_sub(self.bytes, Ordering::Relaxed);
        }
        self.bytes = bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[doc(hidden)]
pub const TENANT_BYTES_MAX: usize = 256 << 20;
const NODE_BYTES_MAX: usize = 1 << 30;
