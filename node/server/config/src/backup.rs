//! `backup "NAME"`: scheduled backups. The keys are those of Vault's automated snapshots.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::section::Section;
use crate::{ConfigError, NodeName};

/// One `backup` block.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule {
    /// The label of the block, in lower case.
    pub name: String,
    /// Time between the starts of two backups.
    pub interval: Duration,
    /// How many backups are kept; at least 1.
    pub retain: usize,
    /// Whether backups within `retain` are deleted to make room. `None` follows `safeguards`.
    pub thin_out: Option<bool>,
    /// Where the backups are stored.
    pub destination: Destination,
}

/// Where a schedule keeps its backups.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Destination {
    /// A directory on the leader.
    Directory(PathBuf),
    /// A bucket of S3 or of a compatible service.
    S3(S3Location),
    /// A bucket of another service.
    Bucket(Bucket),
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
    /// Whether URLs have the bucket in their path rather than in their host name.
    pub path_style: bool,
}

/// A bucket of a service that does not use the S3 protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bucket {
    /// A container of Azure Blob Storage.
    Azure(AzureLocation),
    /// A bucket of Google Cloud Storage.
    Google(GoogleLocation),
}

/// A container and a prefix. Empty strings select defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AzureLocation {
    /// The storage account's name.
    pub account: String,
    /// The container's name, which needs no escaping in a URL.
    pub container: String,
    /// The prefix of every blob name. It is empty or ends with a slash.
    pub prefix: String,
    /// The name of the Azure cloud.
    pub environment: String,
    /// The account's URL.
    pub endpoint: String,
    /// How the node authenticates.
    pub auth: AzureAuth,
}

/// The `azure_auth_mode`. Empty strings select defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AzureAuth {
    /// With the storage account's key.
    Shared(BucketKey),
    /// As the managed identity with this client ID.
    Managed(String),
    /// As the application with this client ID, with the credentials of the node's environment.
    Environment(String),
}

/// A bucket and a prefix. Empty strings select defaults.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GoogleLocation {
    /// The bucket's name, which needs no escaping in a URL.
    pub bucket: String,
    /// The prefix of every object name. It is empty or ends with a slash.
    pub prefix: String,
    /// The service's URL.
    pub endpoint: String,
    /// The contents or the path of a credentials file.
    pub key: BucketKey,
}

/// A credential, which `Debug` omits.
#[derive(Clone, PartialEq, Eq)]
pub struct BucketKey(String);

impl BucketKey {
    /// The configured text.
    #[must_use]
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for BucketKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BucketKey").finish_non_exhaustive()
    }
}

pub(crate) fn read(
    root: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Vec<Schedule>, ConfigError> {
    let mut schedules = Vec::<Schedule>::new();
    for (name, mut section) in root.labelled("backup")? {
        if NodeName::parse(&name).is_none() || schedules.iter().any(|other| other.name == name) {
            let reason = "the label must be unique, and 1 to 63 letters, digits, `-`, `_` or `.`";
            return Err(section.unsupported("", reason));
        }
        let read_destination: ReadDestination = match section.keyword("storage_type")?.as_deref() {
            Some("local") => read_directory,
            Some("aws-s3") => read_s3,
            Some("azure-blob") => |section| read_azure(section).map(Destination::Bucket),
            Some("google-gcs") => |section| read_google(section).map(Destination::Bucket),
            Some(_) => return Err(section.invalid("storage_type", STORAGE_TYPES)),
            None => return Err(section.missing("storage_type", STORAGE_TYPES)),
        };
        schedules.push(read_schedule(name, &mut section, read_destination)?);
        section.finish(warnings)?;
    }
    Ok(schedules)
}

type ReadDestination = fn(&mut Section) -> Result<Destination, ConfigError>;

fn read_schedule(
    name: String,
    section: &mut Section,
    read_destination: ReadDestination,
) -> Result<Schedule, ConfigError> {
    let interval = section.duration("interval")?;
    let interval = interval.ok_or_else(|| section.missing("interval", "a duration like \"1h\""))?;
    let retain = section.integer("retain", 1..=RETAIN_MAX)?.unwrap_or(RETAIN_DEFAULT) as usize;
    let (thin_out, destination) = (section.boolean("thin_out")?, read_destination(section)?);
    if thin_out == Some(true) && !matches!(destination, Destination::Directory(_)) {
        return Err(section.unsupported("thin_out", "it needs the storage type \"local\""));
    }
    Ok(Schedule { name, interval, retain, thin_out, destination })
}

fn read_directory(section: &mut Section) -> Result<Destination, ConfigError> {
    let directory = section.path("path_prefix")?.map(Destination::Directory);
    directory.ok_or_else(|| section.missing("path_prefix", "the path of a directory"))
}

fn read_s3(section: &mut Section) -> Result<Destination, ConfigError> {
    Ok(Destination::S3(S3Location {
        bucket: read_name(section, "aws_s3_bucket")?,
        prefix: read_prefix(section)?,
        region: read_text(section, "aws_s3_region")?,
        endpoint: read_text(section, "aws_s3_endpoint")?,
        kms_key: read_text(section, "aws_s3_kms_key")?,
        path_style: section.boolean("aws_s3_force_path_style")?.unwrap_or(true),
    }))
}

fn read_azure(section: &mut Section) -> Result<Bucket, ConfigError> {
    Ok(Bucket::Azure(AzureLocation {
        account: read_name(section, "azure_account_name")?,
        container: read_name(section, "azure_container_name")?,
        prefix: read_prefix(section)?,
        environment: read_text(section, "azure_blob_environment")?,
        endpoint: read_text(section, "azure_endpoint")?,
        auth: read_azure_auth(section)?,
    }))
}

fn read_azure_auth(section: &mut Section) -> Result<AzureAuth, ConfigError> {
    let key = read_text(section, "azure_account_key")?;
    let client_id = read_text(section, "azure_client_id")?;
    let default = if key.is_empty() { "environment" } else { "shared" };
    match section.keyword("azure_auth_mode")?.as_deref().unwrap_or(default) {
        "shared" if !client_id.is_empty() => {
            Err(section.unsupported("azure_client_id", "it has no effect with an account key"))
        }
        "managed" | "environment" if !key.is_empty() => {
            Err(section.unsupported("azure_account_key", "it needs the auth mode \"shared\""))
        }
        "shared" => Ok(AzureAuth::Shared(BucketKey(key))),
        "managed" => Ok(AzureAuth::Managed(client_id)),
        "environment" => Ok(AzureAuth::Environment(client_id)),
        _ => Err(section.invalid("azure_auth_mode", r#""shared", "managed" or "environment""#)),
    }
}

fn read_google(section: &mut Section) -> Result<Bucket, ConfigError> {
    Ok(Bucket::Google(GoogleLocation {
        bucket: read_name(section, "google_gcs_bucket")?,
        prefix: read_prefix(section)?,
        endpoint: read_text(section, "google_endpoint")?,
        key: BucketKey(read_text(section, "google_service_account_key")?),
    }))
}

fn read_name(section: &mut Section, key: &str) -> Result<String, ConfigError> {
    let name = section.string(key)?.ok_or_else(|| section.missing(key, "a name"))?;
    if !name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c)) {
        return Err(section.invalid(key, "a name, without a scheme or path"));
    }
    Ok(name)
}

fn read_prefix(section: &mut Section) -> Result<String, ConfigError> {
    let prefix = read_text(section, "path_prefix")?;
    let segments = prefix.split('/').filter(|segment| !["", "."].contains(segment));
    Ok(segments.flat_map(|segment| [segment, "/"]).collect())
}

fn read_text(section: &mut Section, key: &str) -> Result<String, ConfigError> {
    section.string(key).map(Option::unwrap_or_default)
}

const STORAGE_TYPES: &str = r#""local", "aws-s3", "azure-blob" or "google-gcs""#;
const RETAIN_DEFAULT: u64 = 7;
const RETAIN_MAX: u64 = 100_000;
