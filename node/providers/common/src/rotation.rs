//! Replacing a key at a provider without losing access and without leaving an unknown key behind.
//!
//! ```text
//! idle ──prepare──▶ creating ──create──▶ activating ──verify, install──▶ retiring ──delete──▶ idle
//! ```
//!
//! Each arrow is one commit, and each step can be repeated after a crash. A rotation's row has the
//! same name as its job.

use std::time::Duration;

use conclave_mount::{Context, EngineError, ErrorCode, Storage, UndoneChanges};
use prost::{Message, Oneof};

use crate::{Schedule, Secret};

/// How long a step waits for a provider to replicate a new key. It is below a job's time limit.
pub const PATIENCE: Duration = Duration::from_secs(10);

/// A pending step of a rotation.
pub trait Step<T>: Future<Output = Result<T, EngineError>> + Send {}

impl<T, F: Future<Output = Result<T, EngineError>> + Send> Step<T> for F {}

/// A stored key and the means to replace it.
pub trait Rotate: Sized + Send + Sync {
    /// The name of the rotation's job.
    fn job(_cx: &Context<'_>) -> String {
        ROOT.to_owned()
    }

    /// Loads the current key's settings.
    fn open(cx: &mut Context<'_>) -> impl Step<Self>;

    /// When the key is rotated automatically.
    fn schedule(&self) -> Schedule;

    /// Returns an intent, by which the next key can be recognised. Changes nothing.
    fn prepare(&self, cx: &mut Context<'_>) -> impl Step<String>;

    /// Creates the key, and removes or reuses what earlier attempts with this intent created.
    /// `InvalidRequest` means that the provider refused, and ends the rotation.
    fn create(&self, intent: &str) -> impl Step<Key>;

    /// Succeeds if the provider accepts the key. Needed only if the previous key is deleted at once.
    fn verify(&self, _key: &Key) -> impl Step<()> {
        async { Ok(()) }
    }

    /// Stores the key as the current one.
    ///
    /// # Errors
    /// As a write.
    fn install(&self, cx: &mut Context<'_>, key: &Key) -> Result<(), EngineError>;

    /// Deletes a key, unless it is gone already.
    fn delete(&self, id: &str) -> impl Step<()>;
}

/// A newly created key.
#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Key {
    /// The provider's ID of the key.
    #[prost(string, tag = "1")]
    pub id: String,
    /// Its secret part.
    #[prost(message, required, tag = "2")]
    pub secret: Secret,
    /// The ID of the key that it replaces, or empty.
    #[prost(string, tag = "3")]
    pub replaces: String,
}

impl Key {
    /// A key that replaces none. A password has an empty `id`.
    pub fn new(id: impl Into<String>, secret: Secret) -> Self {
        Self { id: id.into(), secret, replaces: String::new() }
    }
}

#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct Rotation {
    /// The wall time of the last rotation, or of the key's configuration.
    #[prost(uint64, tag = "1")]
    pub(crate) last_ms: u64,
    #[prost(oneof = "Phase", tags = "2, 3, 4")]
    pub(crate) phase: Option<Phase>,
}

#[derive(Oneof)]
#[prost(skip_debug)]
pub(crate) enum Phase {
    #[prost(string, tag = "2")]
    Creating(String),
    #[prost(message, tag = "3")]
    Activating(Key),
    #[prost(string, tag = "4")]
    Retiring(String),
}

/// The job that rotates a mount's own key.
pub const ROOT: &str = "rotation/root";

/// A handler that starts a rotation, or resumes an unfinished one.
///
/// # Errors
/// The key cannot be rotated.
pub async fn start<R: Rotate>(mut cx: Context<'_>) -> Result<(), EngineError> {
    begin::<R>(&mut cx).await
}

/// [`start`] as a step of another handler.
///
/// # Errors
/// The key cannot be rotated.
pub async fn begin<R: Rotate>(cx: &mut Context<'_>) -> Result<(), EngineError> {
    let job = R::job(cx);
    let mut rotation: Rotation = cx.load(&job)?.unwrap_or_default();
    if rotation.phase.is_none() {
        rotation.phase = Some(Phase::Creating(R::open(cx).await?.prepare(cx).await?));
        cx.store(&job, &rotation)?;
    }
    cx.effect(&job)
}

/// The job's handler. It takes one step.
///
/// # Errors
/// The step failed. It is retried, unless the provider refused to create a key.
pub async fn run<R: Rotate>(mut cx: Context<'_>) -> Result<(), EngineError> {
    let (job, now_ms) = (R::job(&cx), cx.wall_time_ms());
    let Some(mut rotation) = cx.load::<Rotation>(&job)? else { return Ok(()) };
    let target = R::open(&mut cx).await?;
    rotation.phase = match rotation.phase.take() {
        None => match target.schedule().due_ms(rotation.last_ms, now_ms)? {
            Some(due_ms) if due_ms <= now_ms => return start::<R>(cx).await,
            _ => None,
        },
        Some(Phase::Creating(intent)) => match target.create(&intent).await {
            Err(refusal) if refusal.code == ErrorCode::InvalidRequest => {
                cx.store(&job, &rotation)?;
                cx.schedule(&job, REFUSAL_DELAY)?;
                cx.commit_on_error();
                return Err(refusal);
            }
            key => Some(Phase::Activating(key?)),
        },
        Some(Phase::Activating(key)) => {
            target.verify(&key).await.map_err(|error| {
                let message = "the new key is not active yet; the rotation continues by itself";
                EngineError::new(ErrorCode::Internal, format!("{message}: {error}"))
            })?;
            target.install(&mut cx, &key)?;
            rotation.last_ms = now_ms;
            let object = match job.as_str() {
                ROOT => "config".to_owned(),
                _ => format!("static-roles/{}", cx.param("name")),
            };
            cx.note_rotation(object);
            Some(key.replaces).filter(|id| !id.is_empty()).map(Phase::Retiring)
        }
        Some(Phase::Retiring(id)) => target.delete(&id).await.map(|()| None)?,
    };
    cx.store(&job, &rotation)?;
    if rotation.phase.is_some() { cx.effect(&job) } else { plan(&mut cx, &job, &target.schedule()) }
}

/// Schedules the next automatic rotation. An unfinished rotation does that itself when it ends.
///
/// # Errors
/// The schedule is malformed.
pub fn plan(cx: &mut Context<'_>, job: &str, schedule: &Schedule) -> Result<(), EngineError> {
    let now_ms = cx.wall_time_ms();
    let rotation = cx.load(job)?.unwrap_or(Rotation { last_ms: now_ms, phase: None });
    cx.store(job, &rotation)?;
    match schedule.due_ms(rotation.last_ms, now_ms)? {
        _ if rotation.phase.is_some() => Ok(()),
        Some(due_ms) => cx.schedule(job, Duration::from_millis(due_ms.saturating_sub(now_ms))),
        None => cx.cancel(job),
    }
}

/// Like [`plan`], for an imported key that was last rotated at `last_ms`.
///
/// # Errors
/// The schedule is malformed.
pub fn plan_after(
    cx: &mut Context<'_>,
    job: &str,
    schedule: &Schedule,
    last_ms: u64,
) -> Result<(), EngineError> {
    cx.store(job, &Rotation { last_ms, phase: None })?;
    plan(cx, job, schedule)
}

/// Whether a rotation has started and not finished.
///
/// # Errors
/// As a read.
pub fn is_running(cx: &mut Context<'_>, job: &str) -> Result<bool, EngineError> {
    Ok(cx.load::<Rotation>(job)?.is_some_and(|rotation| rotation.phase.is_some()))
}

/// Reports the keys that were rotated or configured after a backup.
///
/// # Errors
/// As a read.
pub fn undone(storage: &mut dyn Storage, undone: &mut UndoneChanges) -> Result<(), EngineError> {
    if let Some(rotation) = storage.load::<Rotation>(ROOT)? {
        undone.add_rotation("config", rotation.last_ms);
    }
    UndoneChanges::each_row(storage, "rotation/static", |name, rotation: Rotation| {
        undone.add_rotation(&format!("static-roles/{name}"), rotation.last_ms);
    })
}

/// Drops a rotation, because an operator replaced or deleted its key.
///
/// # Errors
/// As a write.
pub fn forget(cx: &mut Context<'_>, job: &str) -> Result<(), EngineError> {
    cx.delete(job)?;
    cx.cancel(job)
}

/// A handler that deletes the configuration at the request's path, and its root rotation.
///
/// # Errors
/// `InvalidRequest` while leases need it.
pub async fn delete_config(mut cx: Context<'_>) -> Result<(), EngineError> {
    let request = cx.request;
    if cx.storage().contains(&request.path)? {
        cx.release_connection("").await?;
    }
    forget(&mut cx, ROOT)?;
    cx.delete(&cx.request.path)
}

/// How long after a refusal an automatic rotation is tried again.
const REFUSAL_DELAY: Duration = Duration::from_secs(600);
