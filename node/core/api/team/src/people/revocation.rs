//! Ends the tokens that would keep what a person loses, and names those that remain.

use std::collections::BTreeSet;

use conclave_kernel::endpoint::Context;
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::{Error, ErrorCode};
use conclave_mount::fields::{Boolean, StringList};
use conclave_policy::Capability;
use conclave_routes::leaks::{Kept, REVOKE_TOKENS, RevokeTokens};
use serde_json::json;

use super::directory::Directory;
use super::person::{Login, Person};
use super::steps;
use crate::rights::Rights;

#[derive(Default)]
pub(super) struct Revocation {
    /// Selects the tokens that the person has or created with any of these policies.
    policies: BTreeSet<String>,
    children: bool,
    logins: bool,
    revoked: u64,
    /// The accessor of the caller's session, if it is among them. Later steps need it.
    own_session: Option<String>,
    warnings: Vec<String>,
}

impl Revocation {
    pub(super) fn of_sessions() -> Self {
        Self { children: true, logins: true, ..Self::default() }
    }

    /// Selects the person's tokens that have any of `policies`. A demotion also selects all of
    /// their child tokens, because an administrator can give a child token any policy.
    pub(super) fn of_policies(policies: BTreeSet<String>, is_demotion: bool) -> Self {
        Self { policies, children: is_demotion, ..Self::default() }
    }

    /// Revokes the selected tokens, except the caller's own session. Tokens that the caller may not
    /// revoke are named in a warning, but a reset fails if it cannot revoke a session. It is safe
    /// to call again.
    pub(super) async fn run(
        &mut self,
        cx: &mut Context<'_>,
        directory: &Directory<'_>,
        person: &Person,
    ) -> Result<(), Error> {
        self.warnings.clear();
        let mut sessions = directory.sessions(person).await?;
        let of_sessions = sessions.values().flat_map(|token| token.policies.clone());
        let acl = directory.acl(&of_sessions.chain(person.policies()).collect(), "")?;
        let may_have_others = person.logins.iter().any(Login::may_issue_batch_tokens)
            || (!self.logins && super::access::creates_tokens(&acl));
        sessions.retain(|_, token| self.includes(token));
        let named = Vec::from_iter(sessions.values().map(|it| format!("token {}", it.accessor)));
        match steps::end_sessions(cx, sessions).await {
            Ok(spared) => {
                self.revoked += (named.len() - usize::from(spared.is_some())) as u64;
                self.own_session = spared;
            }
            Err(Error { code: ErrorCode::PermissionDenied, .. }) if !self.logins => {
                self.name(NOT_REVOKED, &named);
            }
            Err(error) => return Err(error),
        }
        if let Some(cause) = self.end_others(cx, person).await?.filter(|_| may_have_others) {
            self.warnings.push(format!(
                "batch or orphan tokens of {} may keep their access until they expire: {cause}",
                person.name()
            ));
        }
        Ok(())
    }

    /// Revokes the caller's own session if [`Self::run`] selected it, except in a reset. Returns
    /// all warnings.
    pub(super) async fn finish(mut self, cx: &mut Context<'_>, person: &Person) -> Vec<String> {
        // Callers who reset themselves keep the session that can make another link.
        if self.logins {
            self.warnings
                .extend(self.own_session.map(|_| "your current session stays valid".into()));
            return self.warnings;
        }
        if let Some(accessor) = self.own_session.take() {
            match steps::revoke(cx, &accessor).await {
                Ok(()) => self.revoked += 1,
                Err(_) => self.name(NOT_REVOKED, &[format!("token {accessor}")]),
            }
        }
        if self.revoked > 0 {
            let (count, name) = (self.revoked, person.name());
            self.warnings.insert(
                0,
                format!(
                    "revoked {count} of the tokens of {name}, which could have kept that access"
                ),
            );
        }
        self.warnings
    }

    fn includes(&self, token: &TokenRecord) -> bool {
        let by_kind =
            if token.path.starts_with("auth/token/create") { self.children } else { self.logins };
        by_kind || token.policies.iter().any(|policy| self.policies.contains(policy))
    }

    /// Revokes the selected batch and orphan tokens, which only the access history can trace to the
    /// person. Returns the reason if some of them may have been missed.
    async fn end_others(
        &mut self,
        cx: &mut Context<'_>,
        person: &Person,
    ) -> Result<Option<String>, Error> {
        let request = RevokeTokens {
            entity: person.entity.id.clone(),
            policies: Some(StringList(self.policies.iter().cloned().collect())),
            children: Some(Boolean(self.children)),
            logins: Some(Boolean(self.logins)),
        };
        let call = REVOKE_TOKENS.call(&[], &request);
        if !Rights::of(cx)?.may(Capability::Update, &call.path) {
            return Ok(Some(format!("revoking them needs access to {}", call.path)));
        }
        let outcome = match steps::send_typed(cx, call).await {
            Ok(outcome) => outcome,
            Err(error) => return Ok(Some(error.message)),
        };
        self.revoked += outcome.revoked;
        let made = format!("{} obtained these credentials, which stay valid", person.name());
        for (is_selected, heading) in [(true, NOT_REVOKED), (false, made.as_str())] {
            let rows = outcome.kept.iter().filter(|row| {
                row.selected == is_selected && Some(&row.id) != self.own_session.as_ref()
            });
            let named = Vec::from_iter(rows.map(|Kept { kind, path, id, .. }| {
                format!("{} {path} {id}", json!(kind).as_str().unwrap_or_default())
            }));
            self.name(heading, &named);
        }
        Ok((!outcome.complete).then(|| "the access history is incomplete".into()))
    }

    fn name(&mut self, heading: &str, all: &[String]) {
        let shown = all[..all.len().min(NAMED_MAX)].join(", ");
        let rest =
            if all.len() > NAMED_MAX { "; `conclave access leak report` lists more" } else { "" };
        self.warnings.extend((!all.is_empty()).then(|| format!("{heading}: {shown}{rest}")));
    }
}

const NOT_REVOKED: &str = "these keep their access until an administrator revokes them";
const NAMED_MAX: usize = 10;
