//! Builds the paths among a peer's certificates, and finds a valid one that ends at an anchor.

use std::collections::BTreeMap;

use super::link::issued_by;
use super::{Budget, Fault, Link, Options, Refusal, chain};
use crate::Name;

/// A peer's certificates, and the ways in which they sign each other. A cross-signed or reissued CA
/// has several paths, and some of them may be expired or revoked.
pub struct Validator<'a> {
    /// The leaf, then the intermediates.
    links: Vec<Link<'a>>,
    /// Positions in `links` from the leaf upwards, each signed by the next. Shortest first.
    paths: Vec<Vec<usize>>,
    /// Why there are no further paths, if not for want of an issuer.
    dead_end: Option<Refusal>,
    options: Options,
    now: u64,
}

impl<'a> Validator<'a> {
    /// Checks `leaf` by itself, which is all that a pinned certificate needs, and builds its paths.
    /// `intermediates` may be in any order.
    ///
    /// # Errors
    /// The leaf is invalid at `now`, regardless of its issuer.
    pub fn new(
        leaf: Link<'a>,
        intermediates: Vec<Link<'a>>,
        options: Options,
        now: u64,
    ) -> Result<Self, Refusal> {
        leaf.check_dates(now)
            .and_then(|()| leaf.check_as_leaf(&options))
            .map_err(|fault| leaf.refuse(fault))?;
        let links = Vec::from_iter([leaf].into_iter().chain(intermediates));
        let (paths, dead_end) = build_paths(&links, &options);
        Ok(Self { links, paths, dead_end, options, now })
    }

    /// The peer's own certificate.
    pub fn leaf(&self) -> &Link<'a> {
        &self.links[0]
    }

    /// Offers each valid path to `accept`, and returns its first result.
    ///
    /// An anchor is a subject and a certificate in DER. `accept` gets the positions of the path's
    /// intermediates, from the leaf upwards, and that of its anchor. It declines a revoked path.
    ///
    /// # Errors
    /// The first of the most specific reasons for which paths failed.
    pub fn find<'t, T>(
        &self,
        anchors: impl IntoIterator<Item = (&'t Name, &'t [u8])>,
        budget: &mut Budget,
        mut accept: impl FnMut(&[usize], usize, &mut Budget) -> Option<T>,
    ) -> Result<T, Refusal> {
        let (options, mut cause) = (&self.options, self.dead_end.clone());
        for (position, (subject, der)) in anchors.into_iter().enumerate() {
            let is_below = issued_by(subject, options);
            let paths =
                Vec::from_iter(self.paths.iter().filter(|path| is_below(&self.links[top(path)])));
            if paths.is_empty() {
                continue;
            }
            if !budget.add_anchor() {
                return Err(self.leaf().refuse(Fault::TooComplex));
            }
            let Ok(anchor) = Link::parse(der) else {
                note(&mut cause, Refusal { subject: subject.clone(), fault: Fault::Malformed });
                continue;
            };
            // Many paths can end in the same certificate.
            let mut signatures = BTreeMap::new();
            for path in paths {
                let chain = Vec::from_iter(path.iter().map(|at| &self.links[*at]).chain([&anchor]));
                let verify = || self.check_anchor_signature(top(path), &anchor, budget);
                let signature = signatures.entry(top(path)).or_insert_with(verify).clone();
                let valid =
                    signature.and_then(|()| chain::check(&chain, options, self.now, budget));
                let intermediates = Vec::from_iter(path[1..].iter().map(|at| at - 1));
                match valid.map(|()| accept(&intermediates, position, budget)) {
                    Ok(Some(accepted)) => return Ok(accepted),
                    Ok(None) => note(&mut cause, self.leaf().refuse(Fault::Revoked)),
                    Err(refusal) => note(&mut cause, refusal),
                }
            }
        }
        let highest = &self.links[self.paths.last().map_or(0, |path| top(path))];
        Err(cause.unwrap_or_else(|| highest.refuse(Fault::UnknownIssuer(highest.issuer.clone()))))
    }

    fn check_anchor_signature(
        &self,
        position: usize,
        anchor: &Link<'_>,
        budget: &mut Budget,
    ) -> Result<(), Refusal> {
        let link = &self.links[position];
        budget.anchor_signatures += 1;
        if budget.anchor_signatures > self.options.anchor_signatures_max {
            return Err(link.refuse(Fault::TooComplex));
        }
        link.check_signature(anchor, &self.options).map_err(|fault| link.refuse(fault))
    }
}

/// Searches breadth first from the leaf. Each signature is checked once, however many paths have it.
fn build_paths(links: &[Link<'_>], options: &Options) -> (Vec<Vec<usize>>, Option<Refusal>) {
    let is_below = Vec::from_iter(links.iter().map(|ca| issued_by(ca.subject(), options)));
    let (mut paths, mut signatures, mut dead_end) = (vec![vec![0]], BTreeMap::new(), None);
    let mut next = 0;
    while let Some(path) = paths.get(next).filter(|path| path.len() < PATH_LENGTH_MAX).cloned() {
        next += 1;
        let (child, mut used) = (&links[top(&path)], path.clone());
        for (position, ca) in links.iter().enumerate() {
            if !is_below[position](child) || used.iter().any(|at| links[*at].der() == ca.der()) {
                continue;
            }
            if signatures.len() == SIGNATURES_MAX || paths.len() == PATHS_MAX {
                return (paths, Some(links[0].refuse(Fault::TooComplex)));
            }
            let signature = signatures.entry((top(&path), position));
            match signature.or_insert_with(|| child.check_signature(ca, options)) {
                Ok(()) => {
                    used.push(position);
                    paths.push([&path[..], &[position]].concat());
                }
                Err(fault) => note(&mut dead_end, child.refuse(fault.clone())),
            }
        }
    }
    (paths, dead_end)
}

fn top(path: &[usize]) -> usize {
    path.last().copied().unwrap_or(0)
}

/// Keeps the refusal that explains more, or else the earlier one.
fn note(kept: &mut Option<Refusal>, new: Refusal) {
    let rank = |refusal: &Refusal| match refusal.fault {
        Fault::BadSignature => 0,
        Fault::UnsupportedAlgorithm | Fault::ShortKey | Fault::TooComplex => 1,
        Fault::Revoked => 3,
        _ => 2,
    };
    if kept.as_ref().is_none_or(|kept| rank(kept) < rank(&new)) {
        *kept = Some(new);
    }
}

/// The most certificates below the anchor.
const PATH_LENGTH_MAX: usize = 10;
/// Certificates with equal names and keys can be ordered in very many ways.
const PATHS_MAX: usize = 100;
/// The most signatures that are checked with the keys of the peer's own certificates.
const SIGNATURES_MAX: usize = 100;
