//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::dismissals::{Dismissal, Dismissals};
pub use crate::host::{FirstSeen, Host};
pub use crate::list::problem_of;
pub use crate::monitor::{Monitor, Round};
pub use crate::routes::routes;
pub use crate::stored::{findings, forget_scans, refresh_scans};
