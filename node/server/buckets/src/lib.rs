//! Keeps scheduled backups in object storage.
