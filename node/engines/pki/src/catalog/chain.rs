//! Finds out which issuer signed which, and builds their chains.
//!
//! Signatures are checked once, when an issuer is added, and the result is stored with the issuer. An
//! older version drops all results when it rewrites the catalog. Readers then check for themselves
//! until [`backfill`] has stored the results again.
//!
//! If a key or algorithm is not supported, matching names and key identifiers decide.

use std::collections::{BTreeMap, BTreeSet};

use conclave_mount::Context;
use conclave_x509::{CanonicalName, Certificate};
use prost::Message;

use super::{Authority, BYTES_MAX, Catalog, CatalogRecord, ROW, authority_of};
use crate::error::{Cause, Result, ensure};

/// The most certificates in a chain.
pub(crate) const CHAIN_MAX: usize = 100;

/// How many signature checks may fail in one change, or while reading a catalog without results. A
/// check fails only among CAs that share a subject and have no key identifiers to tell them apart.
const MISMATCHES_MAX: usize = 4096;
const READ_MISMATCHES_MAX: usize = 256;

/// Who signed an issuer's certificate.
#[derive(Clone, Copy, Message)]
pub(crate) struct Origin {
    /// Absent if no issuer of the mount did.
    #[prost(fixed64, optional, tag = "1")]
    signer: Option<Authority>,
    #[prost(bool, tag = "2")]
    pub(super) is_root: bool,
}

impl Origin {
    pub(crate) fn is_orphan(&self) -> bool {
        self.signer.is_none() && !self.is_root
    }
}

/// A catalog's certificates, in its order, and how they are related.
pub(super) struct Hierarchy {
    pub(super) members: Vec<Member>,
    /// False if signatures were left unchecked, so that chains may be too short.
    is_complete: bool,
}

pub(super) struct Member {
    pub(super) certificate: Certificate,
    authority: Authority,
    pub(super) origin: Origin,
    is_new: bool,
    key_id: Option<Vec<u8>>,
    parent_key_id: Option<Vec<u8>>,
    name: Option<CanonicalName>,
    parent_name: Option<CanonicalName>,
}

/// Stores the origins of issuers that were just added. Call it before saving `catalog`.
pub(crate) fn link_new_issuers(catalog: &mut CatalogRecord) -> Result<()> {
    let hierarchy = Hierarchy::new(catalog, MISMATCHES_MAX)?;
    ensure!(
        hierarchy.is_complete,
        "building the chains takes over {MISMATCHES_MAX} signature checks, because too many \
         issuers share a subject and have no key identifiers"
    );
    let parents = hierarchy.parents();
    ensure!(
        (0..parents.len()).all(|start| ancestry(start, &parents, CHAIN_MAX + 1).len() <= CHAIN_MAX),
        "an issuer's chain would have more than {CHAIN_MAX} certificates; delete unused issuers"
    );
    hierarchy.store_in(catalog);
    Ok(())
}

/// Stores the origins in a catalog that an older version wrote. Returns whether it did.
pub(crate) async fn backfill(cx: &mut Context<'_>) -> Result<bool> {
    let mut catalog = Catalog::edit(cx)?;
    let lacking = catalog.issuers.iter().filter(|issuer| issuer.origin.is_none()).count();
    if lacking == 0 || catalog.encoded_len() + lacking * ORIGIN_BYTES_MAX > BYTES_MAX {
        return Ok(false);
    }
    let link = move || {
        Hierarchy::new(&catalog, MISMATCHES_MAX)?.store_in(&mut catalog);
        Ok(catalog)
    };
    let catalog = cx.blocking(link).await?;
    cx.store(ROW, &catalog).map(|()| true)
}

impl Hierarchy {
    pub(super) fn read(catalog: &CatalogRecord) -> Result<Self> {
        Self::new(catalog, READ_MISMATCHES_MAX)
    }

    fn new(catalog: &CatalogRecord, mut mismatches_left: usize) -> Result<Self> {
        let members = catalog.issuers.iter().map(|issuer| {
            let certificate = Certificate::from_der(&issuer.der).internal()?;
            let authority = authority_of(&certificate);
            Ok(Member {
                origin: issuer.origin.unwrap_or_else(|| own_origin(&certificate, authority)),
                is_new: issuer.origin.is_none(),
                key_id: certificate.subject_key_id(),
                parent_key_id: certificate.authority_key_id(),
                name: certificate.subject.canonical(),
                parent_name: certificate.issuer.canonical(),
                authority,
                certificate,
            })
        });
        let mut members: Vec<Member> = members.collect::<Result<_>>()?;
        let has_new = members.iter().any(|member| member.is_new);
        for index in (0..members.len()).filter(|_| has_new) {
            if members[index].origin.is_orphan() {
                members[index].origin.signer =
                    members[index].find_signer(&members, &mut mismatches_left);
            }
        }
        Ok(Self { members, is_complete: mismatches_left > 0 })
    }

    fn store_in(&self, catalog: &mut CatalogRecord) {
        for (issuer, member) in catalog.issuers.iter_mut().zip(&self.members) {
            issuer.origin = Some(member.origin);
        }
    }

    /// Each member's parents. A reissued or cross-signed CA has several certificates.
    pub(super) fn parents(&self) -> Vec<Vec<usize>> {
        let mut by_authority = BTreeMap::<_, Vec<usize>>::new();
        for (index, member) in self.members.iter().enumerate() {
            by_authority.entry(Some(member.authority)).or_default().push(index);
        }
        let parents = |child: &Member| {
            let signers = by_authority.get(&child.origin.signer).into_iter().flatten().copied();
            signers.filter(|index| child.names(&self.members[*index])).take(CHAIN_MAX + 1).collect()
        };
        self.members.iter().map(parents).collect()
    }
}

impl Member {
    fn find_signer(&self, all: &[Self], mismatches_left: &mut usize) -> Option<Authority> {
        let mut tried = BTreeSet::new();
        let unchecked = all.iter().filter(|other| self.is_new || other.is_new);
        for other in unchecked.filter(|other| self.names(other) && tried.insert(other.authority)) {
            let left = mismatches_left.checked_sub(1)?;
            if self.certificate.check_signature(&other.certificate) != Some(false) {
                return Some(other.authority);
            }
            *mismatches_left = left;
        }
        None
    }

    /// Whether its issuer name and key identifier fit `parent`.
    fn names(&self, parent: &Self) -> bool {
        let ids = self.parent_key_id.as_ref().zip(parent.key_id.as_ref());
        ids.is_none_or(|(wanted, id)| wanted == id) && self.parent_name == parent.name
    }
}

/// A root that signed itself with SHA-1 or an unsupported algorithm has no signer.
fn own_origin(certificate: &Certificate, authority: Authority) -> Origin {
    let signer = certificate.is_signed_by(certificate).then_some(authority);
    let has_own_id =
        || certificate.authority_key_id().is_none_or(|id| Some(id) == certificate.subject_key_id());
    let is_root =
        signer.is_some() || certificate.check_signature(certificate).unwrap_or_else(has_own_id);
    Origin { signer, is_root }
}

/// Up to `length_max` of `start` and its ancestors, nearest first. Cross-signing can form cycles.
pub(super) fn ancestry(start: usize, parents: &[Vec<usize>], length_max: usize) -> Vec<usize> {
    let (mut chain, mut is_listed, mut visited) = (vec![start], vec![false; parents.len()], 0);
    is_listed[start] = true;
    while visited < chain.len() && chain.len() < length_max {
        let unlisted = |parent: &&usize| !std::mem::replace(&mut is_listed[**parent], true);
        chain.extend(parents[chain[visited]].iter().filter(unlisted));
        visited += 1;
    }
    chain.truncate(length_max);
    chain
}

/// `start` and its ancestors, as far as a verifier has no choice of parent.
pub(super) fn sole_path(start: usize, parents: &[Vec<usize>]) -> Vec<usize> {
    let mut path = ancestry(start, parents, CHAIN_MAX);
    if let Some(last) = path.iter().position(|index| parents[*index].len() != 1) {
        path.truncate(last + 1);
    }
    path
}

/// What an [`Origin`] adds to the catalog, with its tag and lengths.
const ORIGIN_BYTES_MAX: usize = 14;
