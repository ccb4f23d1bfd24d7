//! Deprecated names of renamed public items.

use crate::{DeferredLines, Device, FieldCache, Head};

/// See [`DeferredLines`].
#[deprecated = "use `DeferredLines`"]
pub type Held = DeferredLines;

/// See [`FieldCache`].
#[deprecated = "use `FieldCache`"]
pub type Told = FieldCache;

impl Device {
    /// See [`Device::set_anchor`].
    #[doc(hidden)]
    #[deprecated = "use `set_anchor`"]
    pub fn go_on_after(&self, anchor: Head) {
        self.set_anchor(anchor);
    }
}
