//! An existing account whose password belongs to a static role or a library set.
//!
//! A rotation commits the next password, sets it in the directory, and commits it as the current one.
//! The account's job, which has the name of its row, repeats the last two steps after a failure.

use std::time::Duration;

use conclave_mount::{Context, EngineError, ErrorCode, JOB_TIME_MAX, Storage, UndoneChanges};
use conclave_provider::{Secret, confirmation, existing, require};
use prost::Message;

use super::config;
use crate::client::Client;
use crate::directory::Directory;

/// Tags are never reused. Times are wall times.
#[derive(Message)]
#[prost(skip_debug)]
pub(crate) struct Account {
    /// The row of its role or set.
    #[prost(string, tag = "1")]
    pub(crate) owner: String,
    #[prost(string, tag = "2")]
    pub(crate) username: String,
    /// If empty, the entry is found by `username`.
    #[prost(string, tag = "3")]
    pub(crate) dn: String,
    #[prost(message, required, tag = "4")]
    pub(crate) password: Secret,
    #[prost(message, required, tag = "5")]
    pub(crate) last_password: Secret,
    /// The password that is being set, or that will be at check-in.
    #[prost(message, optional, tag = "6")]
    pub(crate) next_password: Option<Secret>,
    /// The time of the last rotation, or else of the import.
    #[prost(uint64, tag = "7")]
    pub(crate) changed_ms: u64,
    /// Zero in a library set.
    #[prost(uint64, tag = "8")]
    pub(crate) period_ms: u64,
    /// How many passwords in a row the directory has refused.
    #[prost(uint32, tag = "9")]
    pub(crate) refusals: u32,
    /// Whether a refusal undoes the creation of its role.
    #[prost(bool, tag = "10")]
    pub(crate) is_importing: bool,
    /// The job of the next account that the same request waits for.
    #[prost(string, optional, tag = "11")]
    pub(crate) next_job: Option<String>,
    #[prost(message, optional, tag = "12")]
    pub(crate) check_out: Option<CheckOut>,
}

/// One check-out. It is also the private data of its lease.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CheckOut {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(string, tag = "2")]
    pub(crate) username: String,
    #[prost(string, tag = "3")]
    pub(crate) entity_id: String,
    #[prost(string, tag = "4")]
    pub(crate) token_id: String,
    #[prost(string, tag = "5")]
    pub(crate) accessor: String,
}

impl Account {
    /// A new record for the role or set at the request's path.
    pub(super) fn new(cx: &mut Context<'_>, username: &str, dn: &str) -> Result<Self, EngineError> {
        require!((1..=256).contains(&username.len()), "a username must have 1 to 256 bytes");
        if let Some(Self { owner, .. }) = cx.load(&row(username))? {
            return Err(EngineError::invalid(format!(
                "{username:?} is already managed by {owner}"
            )));
        }
        Ok(Self {
            owner: cx.request.path.clone(),
            username: username.to_owned(),
            dn: dn.to_owned(),
            changed_ms: cx.wall_time_ms(),
            ..Self::default()
        })
    }

    /// Like [`Account::new`], but the entry must exist.
    pub(super) async fn import(
        cx: &mut Context<'_>,
        username: &str,
        dn: &str,
    ) -> Result<Self, EngineError> {
        let (account, directory) = (Self::new(cx, username, dn)?, config::directory(cx)?);
        let (mut client, dn) = account.locate(&directory).await?;
        // The bind account need not be below `userdn`, so it may not be found.
        let is_root = directory.own_dn(&mut client).await.is_ok_and(|root| root == dn);
        require!(!is_root, "{username:?} is the engine's bind account; use rotate-root instead");
        Ok(account)
    }

    pub(super) fn load(cx: &mut Context<'_>, username: &str) -> Result<Self, EngineError> {
        existing(cx, &row(username))
    }

    /// Stores the record and schedules its next rotation, unless one is unfinished.
    pub(super) fn save(&self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        let row = row(&self.username);
        if self.period_ms > 0 && self.is_idle() {
            cx.schedule(&row, self.time_left(cx))?;
        }
        cx.store(&row, self)
    }

    /// Stops managing the account. Its password stays as it is.
    pub(super) fn remove(&self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        require!(self.check_out.is_none(), "{:?} is checked out; check it in first", self.username);
        cx.cancel(&row(&self.username))?;
        confirmation::forget(cx, &row(&self.username))?;
        cx.delete(&row(&self.username))
    }

    /// Whether it is neither checked out nor being rotated.
    pub(super) fn is_idle(&self) -> bool {
        self.check_out.is_none() && self.next_password.is_none() && self.refusals == 0
    }

    pub(super) fn time_left(&self, cx: &Context<'_>) -> Duration {
        let due_ms = self.changed_ms.saturating_add(self.period_ms);
        Duration::from_millis(due_ms.saturating_sub(cx.wall_time_ms()))
    }

    /// See [`confirmation::warning`].
    pub(super) fn warning(
        &self,
        cx: &mut Context<'_>,
        remedy: &str,
    ) -> Result<Option<String>, EngineError> {
        let warning = confirmation::warning(cx, &row(&self.username), remedy)?;
        Ok(warning.filter(|_| !self.password.is_empty()))
    }

    /// Connects and returns the entry's DN.
    pub(super) async fn locate(
        &self,
        directory: &Directory,
    ) -> Result<(Client, String), EngineError> {
        let mut client = directory.connect().await?;
        let dn = if self.dn.is_empty() {
            directory.find(&mut client, &directory.settings.userattr, &self.username).await?
        } else {
            let missing = || EngineError::invalid(format!("no entry has the 'dn' {:?}", self.dn));
            client.read(&self.dn, "1.1").await?.ok_or_else(missing)?.dn
        };
        Ok((client, dn))
    }

    /// Records that the directory has accepted `password`.
    pub(super) fn finish(self, cx: &mut Context<'_>, password: Secret) -> Result<(), EngineError> {
        confirmation::confirm(cx, &row(&self.username))?;
        let Self { owner, username, dn, period_ms, password: last_password, .. } = self;
        let idle = Self { changed_ms: cx.wall_time_ms(), ..Self::default() };
        Self { owner, username, dn, period_ms, password, last_password, ..idle }.save(cx)
    }

    async fn send(&self, directory: &Directory, password: &str) -> Result<(), EngineError> {
        let (mut client, dn) = self.locate(directory).await?;
        // A failed bind after every refusal could lock the account.
        Ok(match self.refusals {
            0 => directory.ensure_password(client, &dn, password).await,
            _ => directory.set_password(&mut client, &dn, password).await,
        }?)
    }

    /// The retry generates another password, because the policy may have been corrected.
    fn record_refusal(mut self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        if self.is_importing {
            self.remove(cx)?;
            return cx.delete(&self.owner);
        }
        cx.schedule(&row(&self.username), RETRY_DELAY * (1 << self.refusals.min(6)))?;
        self.refusals = self.refusals.saturating_add(1);
        self.save(cx)
    }
}

/// Checks in the accounts and rotates their passwords before the response is sent.
pub(super) fn rotate(
    cx: &mut Context<'_>,
    accounts: impl IntoIterator<Item = Account>,
) -> Result<(), EngineError> {
    let mut first_job = None;
    for mut account in accounts {
        if account.next_password.is_none() {
            account.next_password = Some(config::make_password(cx)?);
        }
        let job = row(&account.username);
        // It still runs if the job before it fails.
        cx.schedule(&job, JOB_TIME_MAX)?;
        Account { next_job: first_job.replace(job), check_out: None, ..account }.save(cx)?;
    }
    first_job.map_or(Ok(()), |job| cx.effect(&job))
}

/// The account's job.
pub(super) async fn run(mut cx: Context<'_>) -> Result<(), EngineError> {
    let account = cx.load::<Account>(&cx.request.path)?.filter(|it| it.check_out.is_none());
    let Some(mut account) = account else { return Ok(()) };
    cx.set_job_label(&account.owner);
    let Some(password) = account.next_password.take() else {
        let is_due = account.period_ms > 0 && account.time_left(&cx).is_zero();
        if is_due || account.refusals > 0 {
            return rotate(&mut cx, [account]);
        }
        return account.save(&mut cx);
    };
    let (directory, next_job) = (config::directory(&mut cx)?, account.next_job.take());
    if let Err(error) = account.send(&directory, &password).await {
        if error.code == ErrorCode::InvalidRequest {
            account.record_refusal(&mut cx)?;
            cx.commit_on_error();
        }
        return Err(error);
    }
    cx.note_rotation(&account.owner);
    account.finish(&mut cx, password)?;
    next_job.map_or(Ok(()), |job| cx.effect(&job))
}

/// Binds as the account. During a rotation, the directory has one of two passwords.
pub(super) async fn check_password(mut cx: Context<'_>) -> Result<(), EngineError> {
    let Some(account) = cx.load::<Account>(&cx.request.path)? else { return Ok(()) };
    cx.set_job_label(&format!("{} ({})", account.owner, account.username));
    if account.password.0.is_empty() {
        return Err(EngineError::new(ErrorCode::UnsupportedOperation, "it has no password yet"));
    }
    let directory = config::directory(&mut cx)?;
    let (mut client, dn) = account.locate(&directory).await?;
    Ok(match (client.bind(&dn, &account.password).await, &account.next_password) {
        (Err(error), Some(next)) if error.is_refusal() => client.bind(&dn, next).await,
        (outcome, _) => outcome,
    }?)
}

/// Reports the passwords that were rotated or imported after a backup.
pub(super) fn undone(
    storage: &mut dyn Storage,
    undone: &mut UndoneChanges,
) -> Result<(), EngineError> {
    UndoneChanges::each_row(storage, "account", |_, account: Account| {
        undone
            .add_rotation(&format!("{} ({})", account.owner, account.username), account.changed_ms);
    })
}

/// Usernames ignore case, and may contain characters that a row's name may not.
pub(super) fn row(username: &str) -> String {
    format!("account/{}", hex::encode(username.to_lowercase()))
}

/// The delay after the first refusal. It doubles six times.
const RETRY_DELAY: Duration = Duration::from_secs(10);
