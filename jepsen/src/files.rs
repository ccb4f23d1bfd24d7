//! File operations for copying and corrupting a node's data directory.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

/// Copies a directory recursively. The copies are sparse, because log segments are preallocated.
pub(crate) fn copy_directory(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    std::fs::set_permissions(to, std::fs::metadata(from)?.permissions())?;
    for entry in std::fs::read_dir(from)? {
        let path = entry?.path();
        let target = to.join(path.file_name().unwrap_or_default());
        if path.is_dir() {
            copy_directory(&path, &target)?;
        } else {
            copy_file(&path, &target)?;
        }
    }
    Ok(())
}

/// Copies a file, leaving holes where it is zero.
pub(crate) fn copy_file(from: &Path, to: &Path) -> std::io::Result<()> {
    let (mut source, target) = (File::open(from)?, File::create(to)?);
    target.set_permissions(source.metadata()?.permissions())?;
    target.set_len(source.metadata()?.len())?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut offset = 0;
    loop {
        let n = source.read(&mut buffer)?;
        if n == 0 {
            return Ok(());
        }
        if !is_zero(&buffer[..n]) {
            target.write_all_at(&buffer[..n], offset)?;
        }
        offset += n as u64;
    }
}

/// Replaces `directory` with a copy of `copy`.
pub(crate) fn replace_directory(directory: &Path, copy: &Path) -> std::io::Result<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    copy_directory(copy, directory)
}

/// Lists the files in a directory recursively, in sorted order.
pub(crate) fn list(directory: &Path) -> std::io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    if !directory.exists() {
        return Ok(found);
    }
    for entry in std::fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(list(&path)?);
        } else {
            found.push(path);
        }
    }
    found.sort();
    Ok(found)
}

/// The disk usage of a directory, in bytes.
pub(crate) fn disk_usage(directory: &Path) -> std::io::Result<u64> {
    let found = list(directory)?.into_iter();
    // A running node may delete a file meanwhile.
    let found = found.filter_map(|path| std::fs::metadata(path).ok());
    Ok(found.map(|metadata| metadata.blocks() * BLOCK_BYTES).sum())
}

/// The length of a file without its trailing zeros.
pub(crate) fn used_bytes(path: &Path) -> std::io::Result<u64> {
    let mut file = File::open(path)?;
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut end = file.metadata()?.len();
    while end > 0 {
        let begin = end.saturating_sub(BUFFER_BYTES as u64);
        let length = usize::try_from(end - begin).unwrap_or(BUFFER_BYTES);
        file.seek(SeekFrom::Start(begin))?;
        file.read_exact(&mut buffer[..length])?;
        if !is_zero(&buffer[..length])
            && let Some(last) = buffer[..length].iter().rposition(|byte| *byte != 0)
        {
            return Ok(begin + last as u64 + 1);
        }
        end = begin;
    }
    Ok(0)
}

pub(crate) fn flip_bit(path: &Path, offset: u64, bit: u32) -> std::io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset)?;
    file.write_all_at(&[byte[0] ^ (1 << (bit % 8))], offset)
}

/// Zeroes the page that contains `offset`, without extending the file.
pub(crate) fn zero_page(path: &Path, offset: u64) -> std::io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    let length = file.metadata()?.len();
    let page = offset / PAGE_BYTES * PAGE_BYTES;
    file.seek(SeekFrom::Start(page))?;
    let count = PAGE_BYTES.min(length - page);
    file.write_all(&vec![0; usize::try_from(count).unwrap_or_default()])
}

pub(crate) fn truncate(path: &Path, length: u64) -> std::io::Result<()> {
    OpenOptions::new().write(true).open(path)?.set_len(length)
}

/// Exchanges two files.
pub(crate) fn swap(one: &Path, other: &Path) -> std::io::Result<()> {
    let temporary = one.with_extension("swapped");
    std::fs::rename(one, &temporary)?;
    std::fs::rename(other, one)?;
    std::fs::rename(temporary, other)
}

/// Whether all bytes are zero. It compares slices, which is fast even in a debug build.
fn is_zero(bytes: &[u8]) -> bool {
    bytes.split_first().is_none_or(|(first, rest)| *first == 0 && bytes.starts_with(rest))
}

const BUFFER_BYTES: usize = 1 << 20;
const PAGE_BYTES: u64 = 4096;
/// The unit of `st_blocks`.
const BLOCK_BYTES: u64 = 512;
