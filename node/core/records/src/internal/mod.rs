//! Items for the other crates of this workspace. They are outside the compatibility promise.

pub mod ancestry;
pub mod api_ca;
pub mod clock;
pub mod lineage;
pub mod safeguards;

/// The row with the response of a namespace's last rekey, until its shares are first used.
pub fn namespace_rekey_response(id: conclave_barrier::NamespaceId) -> conclave_barrier::Path {
    crate::rows::cluster_secret(&format!("rekey-response-{}", hex::encode(id.0)))
}

/// The row of the periods in which an entity had tokens, by the keyed hash of its ID, or else the
/// directory of those rows.
pub fn token_periods(hash: Option<&[u8; 32]>) -> conclave_barrier::Path {
    let mut row = crate::rows::tokens();
    row.segments = vec!["token-periods".into()];
    row.segments.extend(hash.map(|hash| crate::rows::encode(hash)));
    row
}
