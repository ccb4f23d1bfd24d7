//! Injects corruption of durable data, as a faulty disk or a mistaken restore would cause it. Open
//! files are affected too.

use std::io;

use super::MemoryDisk;
use super::directory::Random;

const PAGE_BYTES: usize = 4_096;

/// A kind of corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DamageKind {
    /// One bit is flipped.
    Flip,
    /// One 4 KiB page is zeroed.
    ZeroPage,
    /// A file is truncated.
    Truncate,
    /// The contents of two files are swapped.
    Swap,
    /// A file is deleted.
    Delete,
    /// A file is replaced by an older copy.
    OlderCopy,
}

/// A report of injected corruption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The kind of corruption.
    pub kind: DamageKind,
    /// The affected file, or the first of two.
    pub path: String,
    /// A readable description.
    pub what: String,
}

impl DamageKind {
    /// Every kind.
    pub const ALL: &[Self] =
        &[Self::Flip, Self::ZeroPage, Self::Truncate, Self::Swap, Self::Delete, Self::OlderCopy];
}

impl MemoryDisk {
    /// Corrupts a random file whose path starts with `prefix`. [`DamageKind::OlderCopy`] takes the
    /// file from `older`, an earlier result of [`MemoryDisk::contents`]. Returns `None` if the
    /// corruption does not apply or would change nothing.
    pub fn damage(
        &self,
        kind: DamageKind,
        prefix: &str,
        older: &[(String, Vec<u8>)],
        mut random: impl FnMut() -> u64,
    ) -> Option<Damage> {
        let now: Vec<_> =
            self.contents().into_iter().filter(|(path, _)| path.starts_with(prefix)).collect();
        let picked = pick(&now, &mut random)?;
        let (path, bytes) = picked;
        let what = match kind {
            DamageKind::Flip => self.flip(path, bytes, &mut random)?,
            DamageKind::ZeroPage => self.zero_page(path, bytes, &mut random)?,
            DamageKind::Truncate => {
                let length = draw(&mut random, bytes.len())?;
                self.replace(path, &bytes[..length]).ok()?;
                format!("{path} ends after {length} of {} bytes", bytes.len())
            }
            DamageKind::Swap => {
                let (other, others) = pick(&now, &mut random).filter(|(_, it)| it != bytes)?;
                self.replace(path, others).ok()?;
                self.replace(other, bytes).ok()?;
                format!("{path} and {other} have each other's bytes")
            }
            DamageKind::Delete => {
                self.delete(path).ok()?;
                format!("{path} is gone")
            }
            DamageKind::OlderCopy => {
                let (_, copy) = older.iter().find(|(name, it)| name == path && it != bytes)?;
                self.replace(path, copy).ok()?;
                format!("{path} is what it was earlier")
            }
        };
        Some(Damage { kind, path: path.clone(), what })
    }

    /// Durably sets a file's contents, creating the file if necessary.
    ///
    /// # Errors
    /// If its directory does not exist.
    pub fn replace(&self, path: &str, bytes: &[u8]) -> io::Result<()> {
        let mut tree = self.tree();
        tree.replace(path, bytes)?;
        self.recount(&tree);
        Ok(())
    }

    /// Durably deletes a file.
    ///
    /// # Errors
    /// If it does not exist.
    pub fn delete(&self, path: &str) -> io::Result<()> {
        let mut tree = self.tree();
        tree.delete(path)?;
        self.recount(&tree);
        Ok(())
    }

    /// Restores an earlier result of [`MemoryDisk::contents`], like an operator who restores a copy
    /// of the data directory.
    ///
    /// # Errors
    /// If a directory of `older` no longer exists.
    pub fn roll_back(&self, older: &[(String, Vec<u8>)]) -> io::Result<()> {
        for (path, _) in self.contents() {
            self.delete(&path)?;
        }
        older.iter().try_for_each(|(path, bytes)| self.replace(path, bytes))
    }

    fn flip(&self, path: &str, bytes: &[u8], random: &mut Random<'_>) -> Option<String> {
        let (at, bit) = (draw(random, bytes.len())?, random() % 8);
        let mut bytes = bytes.to_vec();
        bytes[at] ^= 1 << bit;
        self.replace(path, &bytes).ok()?;
        Some(format!("bit {bit} of byte {at} of {path} is flipped"))
    }

    fn zero_page(&self, path: &str, bytes: &[u8], random: &mut Random<'_>) -> Option<String> {
        let page = draw(random, bytes.len().div_ceil(PAGE_BYTES))?;
        let mut zeroed = bytes.to_vec();
        let end = bytes.len().min((page + 1) * PAGE_BYTES);
        zeroed[page * PAGE_BYTES..end].fill(0);
        if zeroed == bytes {
            return None;
        }
        self.replace(path, &zeroed).ok()?;
        Some(format!("page {page} of {path} holds zeros"))
    }
}

fn pick<'a>(
    files: &'a [(String, Vec<u8>)],
    random: &mut Random<'_>,
) -> Option<&'a (String, Vec<u8>)> {
    files.get(draw(random, files.len())?)
}

/// A random number below `end`. `None` if `end` is 0.
fn draw(random: &mut Random<'_>, end: usize) -> Option<usize> {
    let end = u64::try_from(end).ok().filter(|end| *end > 0)?;
    usize::try_from(random() % end).ok()
}
