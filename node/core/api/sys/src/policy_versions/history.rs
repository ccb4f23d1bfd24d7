//! The stored versions of a policy.
//!
//! ```text
//! policy-history/names/<name…>          who wrote each version, and when
//! policy-history/texts/<id>/<version>   the text of a version that was replaced
//! ```
//!
//! Texts are stored under an ID, so a deleted policy keeps them when its name is used again.

use conclave_barrier::{Path, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::policy_store::{self, PolicyRecord};
use conclave_kernel::trash::{self, Actor};
use conclave_kernel::{Error, errors, rows};
use prost::Message;

/// The most versions that a policy keeps, including the current one.
const VERSIONS_MAX: usize = 50;

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct History {
    /// Empty until a write is recorded.
    #[prost(string, tag = "1")]
    id: String,
    /// Oldest first. The last one is current.
    #[prost(message, repeated, tag = "2")]
    pub(super) versions: Vec<Version>,
}

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Version {
    #[prost(uint64, tag = "1")]
    pub(super) number: u64,
    #[prost(uint64, tag = "2")]
    pub(super) modified_ms: u64,
    /// Empty for a version that is built in, imported, or older than the history.
    #[prost(message, required, tag = "3")]
    pub(super) author: Actor,
}

impl History {
    /// Reads a policy, even an expired one, with its versions.
    pub(crate) fn load(
        tx: &mut Transaction,
        name: &str,
    ) -> Result<Option<(PolicyRecord, Self)>, Error> {
        let Some(current) = policy_store::load(tx, name, 0)? else { return Ok(None) };
        let mut history: Self = rows::read(tx, &name_row(name))?.unwrap_or_default();
        if history.versions.last().is_none_or(|last| last.number != current.version) {
            let (number, modified_ms) = (current.version, current.modified_ms);
            history.versions.push(Version { number, modified_ms, author: Actor::default() });
        }
        Ok(Some((current, history)))
    }

    /// Records the version that the request is about to write, and keeps the text that it replaces.
    pub(crate) fn record(cx: &mut Context<'_>, name: &str) -> Result<(), Error> {
        if cx.kernel.operator.feature_level() < trash::LEVEL {
            return Ok(());
        }
        let (replaced, history) = Self::load(cx.tx, name)?.unzip();
        let mut history = history.unwrap_or_default();
        if history.id.is_empty() {
            history.id = hex::encode(cx.call.unique);
        }
        if let Some(replaced) = &replaced {
            rows::write(cx.tx, &history.text_row(replaced.version), &replaced.text)?;
        }
        history.versions.push(Version {
            number: replaced.map_or(0, |replaced| replaced.version) + 1,
            modified_ms: cx.call.now_ms,
            author: Actor::of(&cx.caller()?.record),
        });
        while history.versions.len() > VERSIONS_MAX {
            let oldest = history.versions.remove(0);
            cx.tx.delete(&history.text_row(oldest.number)).map_err(errors::from_barrier)?;
        }
        history.store(cx.tx, name)
    }

    pub(crate) fn store(&self, tx: &mut Transaction, name: &str) -> Result<(), Error> {
        rows::write(tx, &name_row(name), self)
    }

    /// Detaches the history from its name.
    pub(crate) fn take(tx: &mut Transaction, name: &str) -> Result<Self, Error> {
        let history = rows::read(tx, &name_row(name))?.unwrap_or_default();
        tx.delete(&name_row(name)).map_err(errors::from_barrier).map(|()| history)
    }

    /// Deletes the texts.
    pub(crate) fn erase(&self, tx: &mut Transaction) -> Result<(), Error> {
        let mut rows = self.versions.iter().map(|version| self.text_row(version.number));
        rows.try_for_each(|row| tx.delete(&row)).map_err(errors::from_barrier)
    }

    pub(super) fn version(&self, number: u64) -> Option<&Version> {
        self.versions.iter().find(|version| version.number == number)
    }

    /// The replaced versions that applied at any time in a period. `None` if some are not kept.
    pub(crate) fn replaced_during(&self, start_ms: u64, end_ms: u64) -> Option<Vec<u64>> {
        self.versions.first().filter(|it| it.number <= 1 || it.modified_ms < start_ms)?;
        let pairs = self.versions.iter().zip(self.versions.iter().skip(1));
        let applied =
            pairs.filter(|(it, next)| it.modified_ms <= end_ms && next.modified_ms >= start_ms);
        Some(applied.map(|(it, _)| it.number).collect())
    }

    /// The text of a version, if it is kept.
    pub(crate) fn text(
        &self,
        tx: &mut Transaction,
        current: &PolicyRecord,
        number: u64,
    ) -> Result<Option<String>, Error> {
        match self.version(number) {
            Some(_) if number == current.version => Ok(Some(current.text.clone())),
            Some(_) => rows::read(tx, &self.text_row(number)),
            None => Ok(None),
        }
    }

    fn text_row(&self, number: u64) -> Path {
        rows::policy_history(&format!("texts/{}/{number}", self.id))
    }
}

fn name_row(name: &str) -> Path {
    rows::policy_history(&format!("names/{name}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let versions = vec![Version { number: 1, modified_ms: 2, author: Actor::default() }];
        let history = History { id: "i".into(), versions };
        assert_eq!(hex::encode(history.encode_to_vec()), "0a01691206080110021a00");
    }
}
