//! The private items that a restore, the list of problems and the tests in `node/core/assembly/tests/core/units` use.
//! They are outside the compatibility promise.

pub use crate::carry::carry;
pub use crate::forecast::forecast_deletions;
pub use crate::inheritance::keep_blocks;
pub use crate::inventory::{Changed, Entry, Inventory};
pub use crate::lane::queue::{Queue, Task};
pub use crate::lane::{INSPECT, PENDING};
pub use crate::memory::{TENANT_BYTES_MAX, Usage};
pub use crate::notifications::grants;
pub use crate::owners::is_held;
pub use crate::problems::problems;
pub use crate::protected::{carry_blocks, keep_marks};
pub use crate::reader::{Problem, Wanted, Yield};
pub use crate::reconciler::set_problems;
pub use crate::region::newer_copies;
pub use crate::review::review;
pub use crate::routes::{await_outcome, environments};
pub use crate::scan::{PAGE_SECRETS_MAX, page_size};
