//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::hygiene::backups::missing_backups;
pub use crate::hygiene::crls::expiring_crls;
pub use crate::hygiene::departures::unfinished_departures;
pub use crate::hygiene::gauges::{Scanned, refresh_hygiene};
pub use crate::hygiene::problems::{expiring_issuers, old_secrets, risky_tokens};
pub use crate::outliving::review as review_outliving;
