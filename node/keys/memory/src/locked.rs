//! A box whose contents are in locked pages.

use crate::pages::PageBox;

/// A value that contains a key, such as a cipher's key schedule, in locked pages.
///
/// Libraries keep keys in plain structs. This wrapper locks the struct's own bytes, excludes them
/// from core dumps and zeroes them on drop. It does not protect data behind pointers.
///
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_memory::Locked<u8>>();
/// ```
/// ```compile_fail
/// fn copyable<T: Clone>() {}
/// copyable::<conclave_memory::Locked<u8>>();
/// ```
pub struct Locked<T>(PageBox<T>);

impl<T> Locked<T> {
    /// Constructs the value and immediately moves it into locked pages.
    pub fn new(make: impl FnOnce() -> T) -> Self {
        Self(PageBox::new(make()))
    }

    /// The value.
    pub fn expose(&self) -> &T {
        self.0.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_locked_value_can_be_read_from_other_threads() {
        let value = Locked::new(|| [3_u64; 100]);
        std::thread::scope(|scope| {
            scope.spawn(|| assert_eq!(value.expose(), &[3; 100]));
        });
    }
}
