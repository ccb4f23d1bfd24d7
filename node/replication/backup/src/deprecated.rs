//! Deprecated names of this crate's public items.

#[deprecated = "use `BackupInfo`"]
#[doc(hidden)]
pub type About = crate::BackupInfo;
