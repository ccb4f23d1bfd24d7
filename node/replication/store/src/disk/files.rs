//! Reads and atomically replaces small files.

use std::io;

use super::{Disk, Open, path};

/// Maximum size of a file that [`read_all`] reads.
pub const READ_ALL_BYTES_MAX: u64 = 16 << 20;

/// Atomically and durably replaces the file at `path`. A crash or power cut leaves either the old
/// or the new contents. The same path must not be written concurrently.
///
/// # Errors
/// Any I/O error. The old contents remain, unless only the final directory sync failed.
pub fn write_atomically(disk: &dyn Disk, path: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = format!("{path}.tmp");
    let file = disk.open(&temporary, Open::Any)?;
    file.set_len(0)?;
    file.write_at(0, bytes)?;
    file.sync()?;
    drop(file);
    disk.rename(&temporary, path)?;
    disk.sync_dir(path::parent(path))
}

/// Reads the whole file at `path`. `None` if it does not exist.
///
/// # Errors
/// `FileTooLarge` above [`READ_ALL_BYTES_MAX`], or any I/O error.
pub fn read_all(disk: &dyn Disk, path: &str) -> io::Result<Option<Vec<u8>>> {
    let file = match disk.open(path, Open::Existing) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let length = file.len()?;
    if length > READ_ALL_BYTES_MAX {
        return Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("{path} has {length} bytes, more than {READ_ALL_BYTES_MAX}: restore it"),
        ));
    }
    let mut bytes = vec![0; usize::try_from(length).expect("the bound fits in memory")];
    let read = file.read_at(0, &mut bytes)?;
    bytes.truncate(read);
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn a_replaced_file_is_the_old_or_the_new_one_after_a_power_cut() {
        for seed in 0..200_u64 {
            let disk = MemoryDisk::new();
            write_atomically(&disk, "key", b"old").unwrap();
            disk.fail_syncs(true);
            assert!(write_atomically(&disk, "key", b"the new one").is_err());
            disk.fail_syncs(false);
            disk.power_cut(crate::lcg::numbers(seed, 1, 20));
            assert_eq!(read_all(&disk, "key").unwrap().unwrap(), b"old");
            write_atomically(&disk, "key", b"the new one").unwrap();
            disk.power_cut(|| seed);
            assert_eq!(read_all(&disk, "key").unwrap().unwrap(), b"the new one");
        }
    }

    #[test]
    fn an_absent_file_is_none() {
        assert_eq!(read_all(&MemoryDisk::new(), "nothing").unwrap(), None);
    }
}
