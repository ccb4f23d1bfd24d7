//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub use crate::kms_library::KmsLibrary;
pub use crate::labels::schedule_setting;
pub use crate::shared::{
    Difference, Directories, EditError, HAND_OVER_DEFAULT, Member, Obstacle, Rewrite, Setting,
    SharedSettings, differences, output_directories, remove, rewrite, set,
};
