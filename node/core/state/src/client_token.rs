//! The secret string with which a client authenticates.

use zeroize::Zeroizing;

/// A client token as the caller sent it. It has no `Debug` and is wiped on drop.
///
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_state::Token>();
/// ```
/// ```compile_fail
/// fn copyable<T: Clone>() {}
/// copyable::<conclave_state::Token>();
/// ```
/// ```compile_fail
/// fn comparable<T: PartialEq>() {}
/// comparable::<conclave_state::Token>();
/// ```
pub struct Token(Zeroizing<String>);

impl Token {
    /// Wraps a token string.
    pub fn new(text: String) -> Self {
        Self(Zeroizing::new(text))
    }

    /// The token string, for hashing and for forwarding to the leader.
    pub fn expose(&self) -> &str {
        &self.0
    }
}
