//! Secret bytes and keys.

use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::pages::Pages;

/// Secret bytes of any length in locked, zeroised, non-dumpable pages.
///
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_memory::SecretBytes>();
/// ```
/// ```compile_fail
/// fn copyable<T: Clone>() {}
/// copyable::<conclave_memory::SecretBytes>();
/// ```
/// ```compile_fail
/// fn comparable<T: PartialEq>() {}
/// comparable::<conclave_memory::SecretBytes>();
/// ```
pub struct SecretBytes(Pages);

impl SecretBytes {
    /// Moves `bytes` into locked memory and wipes the original.
    pub fn new(bytes: Zeroizing<Vec<u8>>) -> Self {
        let mut pages = Pages::new(bytes.len());
        pages.as_mut_slice().copy_from_slice(&bytes);
        Self(pages)
    }

    /// The secret. The caller must zero any copy that it makes.
    pub fn expose(&self) -> &[u8] {
        self.0.as_slice()
    }

    /// Compares in constant time. Only the lengths can leak.
    pub fn ct_eq(&self, other: &Self) -> bool {
        self.expose().ct_eq(other.expose()).into()
    }
}

/// A key of `N` bytes, protected like [`SecretBytes`].
///
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_memory::SecretKey<32>>();
/// ```
/// ```compile_fail
/// fn copyable<T: Clone>() {}
/// copyable::<conclave_memory::SecretKey<32>>();
/// ```
/// ```compile_fail
/// fn comparable<T: PartialEq>() {}
/// comparable::<conclave_memory::SecretKey<32>>();
/// ```
/// ```
/// let key = conclave_memory::SecretKey::<32>::fill_with(|bytes| bytes.fill(1));
/// assert_eq!(key.expose(), &[1; 32]);
/// ```
pub struct SecretKey<const N: usize>(Pages);

impl<const N: usize> SecretKey<N> {
    /// Creates a key by letting `fill` write directly into zeroed, locked memory.
    pub fn fill_with(fill: impl FnOnce(&mut [u8; N])) -> Self {
        let mut pages = Pages::new(N);
        fill(pages.as_mut_slice().try_into().expect("the pages hold N bytes"));
        Self(pages)
    }

    /// The key. The caller must zero any copy that it makes.
    pub fn expose(&self) -> &[u8; N] {
        self.0.as_slice().try_into().expect("the pages hold N bytes")
    }

    /// Compares in constant time.
    pub fn ct_eq(&self, other: &Self) -> bool {
        self.expose().ct_eq(other.expose()).into()
    }

    /// Copies the key. This is not `Clone`, so that every copy is deliberate.
    pub fn duplicate(&self) -> Self {
        Self::fill_with(|bytes| bytes.copy_from_slice(self.expose()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_kept_and_compared() {
        let secret = |bytes: &[u8]| SecretBytes::new(Zeroizing::new(bytes.to_vec()));
        assert_eq!(secret(b"abc").expose(), b"abc");
        assert!(secret(b"abc").ct_eq(&secret(b"abc")));
        assert!(!secret(b"abc").ct_eq(&secret(b"abd")));
        assert!(!secret(b"abc").ct_eq(&secret(b"abcd")));
        assert!(secret(b"").ct_eq(&secret(b"")));
        assert_eq!(secret(&[9; 9000]).expose(), [9; 9000]);
    }

    #[test]
    fn a_duplicate_is_equal_and_outlives_the_original() {
        let key = SecretKey::<32>::fill_with(|bytes| bytes.fill(7));
        let copy = key.duplicate();
        assert!(key.ct_eq(&copy));
        assert!(!key.ct_eq(&SecretKey::fill_with(|bytes| bytes[31] = 7)));
        drop(key);
        assert_eq!(copy.expose(), &[7; 32]);
    }

    #[test]
    fn a_panic_while_filling_unwinds_cleanly() {
        let result = std::panic::catch_unwind(|| {
            SecretKey::<32>::fill_with(|_| panic!("the source of the key failed"))
        });
        assert!(result.is_err());
    }
}
