//! Names what a restore leaves out.

use conclave_routes::trash;

/// The most entries that each list of a response names.
pub(super) const NAMED_MAX: usize = 1000;

/// Replaces a path that the caller's policies hide.
pub(super) const HIDDEN: &str = "(hidden)";

/// An object that does not return.
#[derive(Clone)]
pub(super) struct Omitted {
    pub(super) path: String,
    pub(super) kind: String,
    pub(super) reason: String,
    /// Whether its absence also benefits tokens that closed logins do not stop.
    pub(super) frees_tokens: bool,
}

impl Omitted {
    pub(super) fn new(path: &str, kind: &str, reason: &str) -> Self {
        Self { path: path.into(), kind: kind.into(), reason: reason.into(), frees_tokens: false }
    }

    /// Creates a placeholder for missing restrictions that cannot be identified, as in a sealed
    /// namespace.
    pub(super) fn unknown(reason: &str) -> Self {
        Self::new("(unknown)", "", reason)
    }
}

impl From<Omitted> for trash::Omitted {
    fn from(Omitted { path, kind, reason, .. }: Omitted) -> Self {
        Self { kind, path, reason }
    }
}

/// Names the first few objects, for a warning or error.
pub(super) fn summary(all: &[Omitted]) -> String {
    const SHOWN: usize = 5;
    let named = all.iter().take(SHOWN).map(|one| format!("{} ({})", one.path, one.reason));
    let more = (all.len() > SHOWN).then(|| "and more".to_owned());
    named.chain(more).collect::<Vec<_>>().join(", ")
}
