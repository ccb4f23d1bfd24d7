//! Sets of accounts that callers can check out.

use std::collections::BTreeSet;

use conclave_mount::{Context, EngineError};
use conclave_provider::{List, Seconds, Setting, require, settings};

use super::account::{self, Account};

settings! {
    /// Interchangeable accounts.
    pub(crate) struct Set, SetRequest {
        /// The accounts, by their value of `userattr`.
        service_account_names: List = 1,
        /// How long a check-out lasts. Defaults to 24 hours.
        ttl: Seconds = 2,
        /// How long a check-out lasts with renewals. Defaults to 24 hours.
        max_ttl: Seconds = 3,
        /// Let callers check in accounts that others checked out.
        disable_check_in_enforcement: bool = 4,
    }
}

pub(super) async fn write(mut cx: Context<'_>, body: SetRequest) -> Result<(), EngineError> {
    let previous = cx.load(&cx.request.path)?;
    let previous = previous.unwrap_or(Set { ttl: DAY, max_ttl: DAY, ..Set::default() });
    let mut set = previous.clone();
    set.update(body)?;
    set.complete(&cx.request.path)?;
    for account in previous.accounts(&mut cx)? {
        if !set.service_account_names.has(&account.username) {
            account.remove(&mut cx)?;
        }
    }
    let mut added = Vec::new();
    for name in &set.service_account_names.0 {
        if !previous.service_account_names.has(name) {
            added.push(Account::import(&mut cx, name, "").await?);
        }
    }
    cx.store(&cx.request.path, &set)?;
    account::rotate(&mut cx, added)
}

pub(super) async fn delete(mut cx: Context<'_>) -> Result<(), EngineError> {
    let set: Set = cx.load(&cx.request.path)?.unwrap_or_default();
    set.accounts(&mut cx)?.iter().try_for_each(|account| account.remove(&mut cx))?;
    cx.delete(&cx.request.path)
}

impl Set {
    /// Removes duplicate names, and checks the set for the row at `path`.
    pub(super) fn complete(&mut self, path: &str) -> Result<(), EngineError> {
        let name = path.strip_prefix("library/").unwrap_or(path);
        require!(
            !name.starts_with("manage/") && !name.ends_with("/status"),
            "a set's name cannot start with 'manage/' or end with '/status'"
        );
        let mut seen = BTreeSet::new();
        self.service_account_names.0.retain(|name| seen.insert(name.to_lowercase()));
        require!((1..=1000).contains(&seen.len()), "'service_account_names' needs 1 to 1000 names");
        require!(self.ttl.0 <= self.max_ttl.or(u64::MAX), "'ttl' must not exceed 'max_ttl'");
        Ok(())
    }

    pub(super) fn accounts(&self, cx: &mut Context<'_>) -> Result<Vec<Account>, EngineError> {
        self.service_account_names.iter().map(|name| Account::load(cx, name)).collect()
    }
}

const DAY: Seconds = Seconds(24 * 3600);
