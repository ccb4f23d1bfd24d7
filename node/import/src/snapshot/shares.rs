//! Finds key shares in text, and the key that they combine into.

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use conclave_seal::{Share, shamir};
use zeroize::Zeroizing;

use super::SealConfig;
use crate::ImportError;

/// Supplies the key shares of a snapshot.
pub trait ShareSource {
    /// More text with shares in base64 or hex, such as one share or the output of `operator init`.
    /// `None` if there is no more.
    ///
    /// # Errors
    /// The input cannot be read.
    fn read(&mut self, prompt: SharePrompt<'_>) -> std::io::Result<Option<Zeroizing<String>>>;
}

/// Which share is needed.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct SharePrompt<'a> {
    /// The path of a namespace that has its own shares; empty for those of the cluster.
    pub namespace: &'a str,
    /// The number of distinct shares so far.
    pub given: usize,
    /// The number of shares that are needed.
    pub threshold: usize,
}

/// The shares so far. They may belong to several keys.
pub(super) struct Shares<'a> {
    source: &'a mut dyn ShareSource,
    all: Vec<Share>,
}

impl<'a> Shares<'a> {
    pub(super) fn new(source: &'a mut dyn ShareSource) -> Self {
        Self { source, all: Vec::new() }
    }

    /// Reads shares until some of them combine into a key that `open` accepts. The inner error is
    /// the number of shares that were read in vain.
    pub(super) fn find_key<T>(
        &mut self,
        namespace: &str,
        config: &SealConfig,
        open: impl Fn(&[u8]) -> Option<T>,
    ) -> Result<Result<T, usize>, ImportError> {
        let (known, threshold) = (self.all.len(), usize::from(config.secret_threshold.max(1)));
        loop {
            if let Some(opened) = search(&self.all, threshold, &open) {
                return Ok(Ok(opened));
            }
            let given = self.all.len() - known;
            if given >= threshold {
                return Ok(Err(given));
            }
            let text = self.source.read(SharePrompt { namespace, given, threshold });
            let unreadable = |error| ImportError::new(format!("cannot read the shares: {error}"));
            let Some(text) = text.map_err(unreadable)? else { return Ok(Err(given)) };
            for share in parse(&text) {
                if !self.all.contains(&share) && self.all.len() < SHARES_MAX {
                    self.all.push(share);
                }
            }
        }
    }
}

/// Every word that encodes a share, whatever surrounds it.
fn parse(text: &str) -> Vec<Share> {
    let text = Zeroizing::new(without_escapes(text));
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '+' && c != '/');
    let decode = |word| hex::decode(word).ok().or_else(|| STANDARD_NO_PAD.decode(word).ok());
    let is_share = |bytes: &Vec<u8>| [KEY_BYTES, KEY_BYTES + 1].contains(&bytes.len());
    words.filter_map(decode).filter(is_share).map(Zeroizing::new).collect()
}

/// Resolves the escapes of JSON and of terminal colors, whose letters would join a share.
fn without_escapes(text: &str) -> String {
    let text = text.replace("\\/", "/").replace("\\u002B", "+").replace("\\u002b", "+");
    let text = text.replace("\\n", " ").replace("\\t", " ");
    let mut parts = text.split("\x1b[");
    let first = parts.next();
    let rest = parts.filter_map(|part| Some(part.split_once(char::is_alphabetic)?.1));
    first.into_iter().chain(rest).collect()
}

/// Tries each share as the whole key, which is what a single share is, and then combinations.
fn search<T>(shares: &[Share], threshold: usize, open: &impl Fn(&[u8]) -> Option<T>) -> Option<T> {
    let (keys, parts): (Vec<_>, Vec<_>) =
        shares.iter().cloned().partition(|share| share.len() == KEY_BYTES);
    let combined = |parts: &[Share]| open(&shamir::combine(parts).ok()?);
    // The shares of one key are usually adjacent. All of them also work during a rekey, when the
    // stored threshold may be out of date.
    keys.iter()
        .find_map(|key| open(key))
        .or_else(|| parts.windows(threshold).find_map(combined))
        .or_else(|| combined(&parts))
        .or_else(|| {
            subsets(parts.len(), threshold).take(SUBSETS_MAX).find_map(|indexes| {
                combined(&Vec::from_iter(indexes.into_iter().map(|index| parts[index].clone())))
            })
        })
}

/// The ascending lists of `size` numbers below `count`.
fn subsets(count: usize, size: usize) -> impl Iterator<Item = Vec<usize>> {
    let first = (size <= count).then(|| Vec::from_iter(0..size));
    std::iter::successors(first, move |subset| {
        let last = (0..size).rfind(|at| subset[*at] < count - size + at)?;
        let rest = subset[last] + 1..subset[last] + 1 + size - last;
        Some(subset[..last].iter().copied().chain(rest).collect())
    })
}

const KEY_BYTES: usize = 32;
const SHARES_MAX: usize = 512;
const SUBSETS_MAX: usize = 1000;
