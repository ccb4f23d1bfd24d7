//! `backup "NAME"`: scheduled backups. The keys are those of Vault's automated snapshots.

use std::path::PathBuf;
use std::time::Duration;

use crate::section::Section;
use crate::{ConfigError, NodeName};

/// One `backup` block.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupSchedule {
    /// The label of the block, in lower case.
    pub name: String,
    /// Time between the starts of two backups.
    pub interval: Duration,
    /// How many backups are kept; at least 1.
    pub retain: usize,
    /// Where the backups are stored.
    pub destination: BackupDestination,
}

/// Where a schedule keeps its backups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BackupDestination {
    /// A directory on the leader.
    Directory(PathBuf),
    /// A bucket of S3 or of a compatible service.
    S3(S3Location),
}

/// A bucket and a prefix. Empty strings select defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct S3Location {
    /// The bucket's name, which needs no escaping in a URL.
    pub bucket: String,
    /// The prefix of every object key. It is empty or ends with a slash.
    pub prefix: String,
    /// The bucket's region.
    pub region: String,
    /// The service's URL.
    pub endpoint: String,
    /// The KMS key for server-side encryption.
    pub kms_key: String,
}

pub(crate) fn read(
    root: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Vec<BackupSchedule>, ConfigError> {
    let mut schedules: Vec<BackupSchedule> = Vec::new();
    for (name, mut section) in root.labelled("backup")? {
        if NodeName::parse(&name).is_none() || schedules.iter().any(|other| other.name == name) {
            let reason = "the label must be unique, and 1 to 63 letters, digits, `-`, `_` or `.`";
            return Err(section.unsupported("", reason));
        }
        let interval = section.duration("interval")?;
        schedules.push(BackupSchedule {
            name,
            interval: interval
                .ok_or_else(|| section.missing("interval", "a duration like \"1h\""))?,
            retain: section.integer("retain", 1..=RETAIN_MAX)?.unwrap_or(RETAIN_DEFAULT) as usize,
            destination: read_destination(&mut section)?,
        });
        section.finish(warnings)?;
    }
    Ok(schedules)
}

fn read_destination(section: &mut Section) -> Result<BackupDestination, ConfigError> {
    match section.keyword("storage_type")?.as_deref() {
        Some("local") => {
            let directory = section.path("path_prefix")?.map(BackupDestination::Directory);
            directory.ok_or_else(|| section.missing("path_prefix", "the path of a directory"))
        }
        Some("aws-s3") => read_s3(section).map(BackupDestination::S3),
        Some(_) => Err(section.invalid("storage_type", STORAGE_TYPES)),
        None => Err(section.missing("storage_type", STORAGE_TYPES)),
    }
}

fn read_s3(section: &mut Section) -> Result<S3Location, ConfigError> {
    let bucket = section.string("aws_s3_bucket")?;
    let bucket = bucket.ok_or_else(|| section.missing("aws_s3_bucket", "a bucket name"))?;
    if !bucket.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)) {
        return Err(section.invalid("aws_s3_bucket", "a bucket name, without a scheme or path"));
    }
    let mut text = |key| section.string(key).map(Option::unwrap_or_default);
    let prefix = text("path_prefix")?;
    let segments = prefix.split('/').filter(|segment| !["", "."].contains(segment));
    Ok(S3Location {
        bucket,
        prefix: segments.flat_map(|segment| [segment, "/"]).collect(),
        region: text("aws_s3_region")?,
        endpoint: text("aws_s3_endpoint")?,
        kms_key: text("aws_s3_kms_key")?,
    })
}

const STORAGE_TYPES: &str = "\"local\" or \"aws-s3\"";
const RETAIN_DEFAULT: u64 = 7;
const RETAIN_MAX: u64 = 100_000;
