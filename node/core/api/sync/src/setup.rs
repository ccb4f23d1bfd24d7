//! A destination with its decoded settings, and the state of its namespace.

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use conclave_barrier::{HashPurpose, NamespaceId, Transaction};
use conclave_destinations::internal::{LaterOptions, Released, Rules};
use conclave_destinations::{Credentials, GitHubApp, Host, Options, Platform, Session, Store};
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::namespaces::{self, NamespaceRecord};
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, ErrorCode, Kernel, errors, rows};
use conclave_provider::decode;
use conclave_sync_state::internal::ValueRules;
use conclave_sync_state::{Blocks, Destination, DestinationId, Item, Source, store};
use futures::future::BoxFuture;
use serde_json::{Value, json};
use zeroize::Zeroizing;

/// Everything besides the associations that decides what a destination gets.
pub(crate) struct Setup {
    pub(crate) destination: Destination,
    pub(crate) platform: Box<dyn Platform>,
    /// The platform's settings without its credentials.
    pub(crate) shown: Value,
    /// Whether it has a setting that version 0.3.0 would ignore.
    pub(crate) has_new_settings: bool,
    pub(crate) options: Options,
    pub(crate) later_options: LaterOptions,
    /// The platform's limits, with the destination's `quotas`.
    pub(crate) rules: Rules,
    pub(crate) namespace: Arc<NamespaceRecord>,
    pub(crate) blocks: Blocks,
    pub(crate) is_safeguarded: bool,
    /// The rules that a request gives one source. They apply instead of its stored ones.
    pub(crate) proposed_rules: OnceLock<ValueRules>,
    /// See [`Item::address`].
    pub(crate) address: u64,
    /// A hash of the settings that can change how a value is stored, and of the epoch: a restored
    /// record does not know what was sent after the backup.
    pub(crate) settings_hash: [u8; 32],
    pub(crate) epoch: Epoch,
    /// Saves a check of the owners for each secret of a folder.
    pub(crate) last_hold: Mutex<Option<CheckedHold>>,
    /// The state to read the sources from, instead of this node's newest.
    pub(crate) snapshot: Option<Arc<crate::forecast::Snapshot>>,
}

/// A revision and a source, with the reason why the source was then held for its owner.
pub(crate) type CheckedHold = ((u64, Source), Option<String>);

/// The time since the last restore, recovery or forced promotion.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Epoch {
    pub(crate) number: u64,
    pub(crate) began_ms: u64,
}

impl Epoch {
    pub(crate) fn of(tx: &Transaction) -> Result<Self, Error> {
        let mut epoch = Self { number: tx.view().epoch(), began_ms: 0 };
        if !epoch.is_first() {
            epoch.began_ms = tx.view().epoch_began_ms().map_err(errors::from_ledger)?;
        }
        Ok(epoch)
    }

    /// Whether the cluster has never gone back to an earlier state.
    pub(crate) fn is_first(self) -> bool {
        self.number <= 1
    }
}

impl Setup {
    /// Loads a destination of the transaction's namespace. Returns `None` if it does not exist.
    pub(crate) fn load(
        kernel: &Kernel,
        tx: &mut Transaction,
        id: &DestinationId,
    ) -> Result<Option<Self>, Error> {
        store::destination(tx, id)?
            .map(|destination| Self::new(kernel, tx, destination))
            .transpose()
    }

    pub(crate) fn new(
        kernel: &Kernel,
        tx: &mut Transaction,
        destination: Destination,
    ) -> Result<Self, Error> {
        let Decoded { platform, shown, released } =
            decode_platform(&destination.id.kind, &destination.settings)?;
        let options: Options = decode(&destination.options)?;
        let later_options: LaterOptions = decode(&destination.options)?;
        // An upgrade must not change the digests, or values would be sent again.
        let hashed = released.as_ref().unwrap_or(&shown);
        let stored_as = json!([hashed, options.custom_tags, options.tags_to_remove]).to_string();
        let [a, b, c, d, e, f, g, h, ..] = hash(kernel, &[destination.address.as_bytes()]);
        let epoch = Epoch::of(tx)?;
        Ok(Self {
            namespace: namespace_of(kernel, tx)?,
            blocks: Blocks::load(kernel, tx)?,
            is_safeguarded: conclave_kernel::internal::safeguards::is_on(tx)?,
            proposed_rules: OnceLock::new(),
            address: u64::from_be_bytes([a, b, c, d, e, f, g, h]),
            rules: platform.rules().with(&later_options.quotas.0),
            settings_hash: hash(kernel, &[stored_as.as_bytes(), &epoch.number.to_be_bytes()]),
            epoch,
            last_hold: Mutex::default(),
            snapshot: None,
            destination,
            platform,
            shown,
            has_new_settings: released.is_none() || later_options != LaterOptions::default(),
            options,
            later_options,
        })
    }

    pub(crate) fn id(&self) -> &DestinationId {
        &self.destination.id
    }

    /// Whether two versions of a destination have the same settings, options, blocks, deletion
    /// state and epoch. If not, what a lane has derived from the older one is out of date.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let (own, others) = (&self.destination, &other.destination);
        (&own.settings, &own.options, own.deletion, &self.blocks, self.epoch)
            == (&others.settings, &others.options, others.deletion, &other.blocks, other.epoch)
    }

    /// Whether the transaction's version of the destination [is like](Self::is_like) this one.
    pub(crate) fn is_unchanged(
        &self,
        kernel: &Kernel,
        tx: &mut Transaction,
    ) -> Result<bool, Error> {
        Ok(Self::load(kernel, tx, self.id())?.is_some_and(|new| new.is_like(self)))
    }

    /// Fails unless the destination [is unchanged](Self::is_unchanged), so that its lane starts again.
    pub(crate) fn require_unchanged(
        &self,
        kernel: &Kernel,
        tx: &mut Transaction,
    ) -> Result<(), Error> {
        let changed = || Error::new(ErrorCode::Unavailable, "the destination has changed");
        self.is_unchanged(kernel, tx)?.then_some(()).ok_or_else(changed)
    }

    /// Returns the record of `name` for the destination's present address. A record that is
    /// missing, or was made for another address, gives a blank one, because nothing is known about
    /// the name there.
    pub(crate) fn item(&self, name: &str, stored: Option<&Item>) -> Item {
        let new = || Item { name: name.to_owned(), address: self.address, ..Item::default() };
        stored.filter(|item| item.address == self.address).cloned().unwrap_or_else(new)
    }

    pub(crate) fn host(&self, kernel: &Arc<Kernel>) -> Result<Host, Error> {
        let owner = &self.destination.owner;
        host(kernel, &self.namespace, self.id(), owner, self.options.clone())
    }

    /// Opens a client for the platform in one region, to serve one API request or one listing.
    pub(crate) async fn open(
        &self,
        kernel: &Arc<Kernel>,
        region: &str,
    ) -> Result<Box<dyn Store>, conclave_destinations::Error> {
        let host = self.metered_host(kernel, region)?;
        call(kernel, self.platform.open(&host, region)).await
    }

    /// Opens a client for the platform in one region, which a lane reuses for many batches.
    pub(crate) async fn open_session(
        &self,
        kernel: &Arc<Kernel>,
        region: &str,
    ) -> Result<Session, conclave_destinations::Error> {
        let host = self.metered_host(kernel, region)?;
        call(kernel, Box::pin(Session::open(&*self.platform, host, &self.namespace.path, region)))
            .await
    }

    /// Returns a host whose requests count towards the region's rates.
    fn metered_host(
        &self,
        kernel: &Arc<Kernel>,
        region: &str,
    ) -> Result<Host, conclave_destinations::Error> {
        let host =
            self.host(kernel).map_err(|it| conclave_destinations::Error::other(it.message))?;
        let network = crate::pacing::of(kernel, self, region).metered(host.network, &host.ports);
        Ok(Host { network, ..host })
    }
}

/// Builds what a platform's client needs from the node: the network, the clock and the credentials
/// of `namespace`, and the destination's owner mark and options.
pub(crate) fn host(
    kernel: &Arc<Kernel>,
    namespace: &NamespaceRecord,
    id: &DestinationId,
    owner: &str,
    options: Options,
) -> Result<Host, Error> {
    let network = &kernel.engines.network;
    let credentials =
        NamespaceCredentials { kernel: kernel.clone(), namespace: namespace.id()?, id: id.clone() };
    Ok(Host {
        network: network.for_namespace(&namespace.path).unwrap_or_else(|| network.clone()),
        ports: kernel.ports.clone(),
        owner: owner.to_owned(),
        options,
        is_root_namespace: namespace.is_root(),
        credentials: Box::new(credentials),
    })
}

/// Returns the reason why the transaction's namespace must not contact any destination at present,
/// or `None` if it may.
pub(crate) fn hold(kernel: &Kernel, tx: &mut Transaction) -> Result<Option<&'static str>, Error> {
    let is_disabled = store::config(tx)?.disabled;
    hold_with(kernel, tx, is_disabled.then_some("secrets sync is disabled in sys/sync/config"))
}

/// Like [`hold`], for a sender that the cluster's settings stop if `disabled` has a reason.
pub(crate) fn hold_with(
    kernel: &Kernel,
    tx: &mut Transaction,
    disabled: Option<&'static str>,
) -> Result<Option<&'static str>, Error> {
    let table = kernel.namespaces.peek(&kernel.barrier, tx)?;
    Ok(if Pause::at(tx)?.is_paused() {
        Some("the cluster is paused")
    } else if disabled.is_some() {
        disabled
    } else if table.lock_on(&*namespace_of(kernel, tx)?).is_some() {
        Some("the namespace is locked")
    } else if kernel.is_disk_full() {
        Some("the disk is full")
    } else {
        None
    })
}

/// Runs one operation at a platform, and fails it after [`CALL_TIME_MAX`].
pub(crate) async fn call<T>(
    kernel: &Kernel,
    operation: conclave_destinations::Pending<'_, T>,
) -> Result<T, conclave_destinations::Error> {
    kernel.ports.within(CALL_TIME_MAX, operation).await.unwrap_or_else(|_| {
        let seconds = CALL_TIME_MAX.as_secs();
        Err(conclave_destinations::Error::other(format!(
            "the destination timed out after {seconds} s"
        )))
    })
}

/// Starts a transaction in `namespace` on this node's newest state, without a read barrier.
pub(crate) fn newest(kernel: &Kernel, namespace: NamespaceId) -> Result<Transaction, Error> {
    let mut tx = kernel.transaction();
    kernel.enter(&mut tx, namespace).map(|()| tx)
}

/// Computes a keyed hash of `parts`. With a plain hash, a reader of the stored digests could test
/// guesses of a value.
pub(crate) fn hash(kernel: &Kernel, parts: &[&[u8]]) -> [u8; 32] {
    let size = parts.iter().map(|part| part.len() + 8).sum::<usize>() + DOMAIN.len();
    let mut input = Zeroizing::new(Vec::with_capacity(size));
    input.extend_from_slice(DOMAIN);
    for part in parts {
        input.extend((part.len() as u64).to_be_bytes());
        input.extend_from_slice(part);
    }
    kernel.barrier.keyed_hash(HashPurpose::Fingerprint, &input)
}

/// Returns the `sub` claim of a destination's workload identity tokens.
pub(crate) fn identity_subject(namespace: &NamespaceRecord, id: &DestinationId) -> String {
    let namespace = namespaces::display_id(&namespace.id);
    format!("plugin-identity:{namespace}:secret:{}", accessor(id))
}

/// Returns the name that stands for a mount accessor in a destination's identity tokens. It has
/// colons, so it cannot equal that of a real mount.
fn accessor(id: &DestinationId) -> String {
    format!("sync:{}:{}", id.kind, id.name)
}

pub(crate) fn namespace_of(
    kernel: &Kernel,
    tx: &mut Transaction,
) -> Result<Arc<NamespaceRecord>, Error> {
    if tx.namespace() == NamespaceId::ROOT {
        return Ok(Arc::default());
    }
    let table = kernel.namespaces.peek(&kernel.barrier, tx)?;
    let found = table.by_id(tx.namespace()).filter(|namespace| !namespace.removed);
    found.cloned().ok_or_else(namespaces::not_found)
}

struct NamespaceCredentials {
    kernel: Arc<Kernel>,
    namespace: NamespaceId,
    id: DestinationId,
}

impl Credentials for NamespaceCredentials {
    fn identity_token<'a>(
        &'a self,
        audience: &'a str,
        ttl: Duration,
    ) -> BoxFuture<'a, Result<Zeroizing<String>, Error>> {
        let (path, kind) =
            (format!("sys/sync/destinations/{}", self.id), "secrets-sync".to_owned());
        let mount =
            MountRecord { path, kind, accessor: accessor(&self.id), ..MountRecord::default() };
        Box::pin(async move {
            self.kernel.sign_workload_token(self.namespace, &mount, audience, ttl).await
        })
    }

    fn github_app(&self, name: &str) -> Result<GitHubApp, Error> {
        let tx = &mut newest(&self.kernel, self.namespace)?;
        let missing = || Error::invalid("'app_name' names no GitHub App in sys/sync/github-apps");
        if !conclave_mount::names::is_generic(name) {
            return Err(missing());
        }
        rows::read(tx, &store::path(&["github-apps", name]))?.ok_or_else(missing)
    }
}

/// The stored settings of a platform.
struct Decoded {
    platform: Box<dyn Platform>,
    shown: Value,
    /// How version 0.3.0 shows them, unless that loses a setting.
    released: Option<Value>,
}

fn decode_settings<R: Released>(bytes: &[u8]) -> Result<Decoded, Error> {
    let (settings, released): (R::Current, R) = (decode(bytes)?, decode(bytes)?);
    let remains: R::Current = decode(&Zeroizing::new(released.encode_to_vec()))?;
    let shown = json!(settings);
    let released = (json!(remains) == shown).then(|| json!(released));
    Ok(Decoded { platform: Box::new(settings), shown, released })
}

macro_rules! platforms {
    ($($kind:literal => $settings:ty,)*) => {
        /// The types of destinations.
        pub(crate) const KINDS: &[&str] = &[$($kind),*];

        fn decode_platform(kind: &str, bytes: &[u8]) -> Result<Decoded, Error> {
            match kind {
                $($kind => decode_settings::<$settings>(bytes),)*
                _ => Err(Error::internal(format!("this version has no destination type {kind}"))),
            }
        }
    };
}
conclave_destinations::each_platform!(platforms);

/// The time limit of one operation at a platform, which may be several requests.
pub(crate) const CALL_TIME_MAX: Duration = Duration::from_secs(20);
const DOMAIN: &[u8] = b"secrets-sync\0";
