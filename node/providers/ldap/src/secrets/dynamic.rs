//! Dynamic roles: accounts that LDIF templates create and delete.
//!
//! A lease holds the rendered LDIF that undoes it, so revocation does not depend on the role.

use std::collections::VecDeque;

use conclave_mount::internal::Meaning;
use conclave_mount::{Context, EngineError, Hint, Issued, Lease, NewLease, Reply, format_time};
use conclave_provider::{ISSUE_TIME_MAX, Seconds, Setting, existing, require, settings};
use schemars::JsonSchema;
use serde::Serialize;
use zeroize::Zeroizing;

use super::config;
use super::ldif::{self, Record};
use crate::client::{Change, Error};
use crate::template::render;

settings! {
    /// How to create and delete an account.
    pub(crate) struct Role, RoleRequest {
        /// The LDIF template that creates the account, optionally in base64.
        #[schemars(transform = Hint::Multiline, transform = Meaning::Other)]
        creation_ldif: String = 1,
        /// The LDIF template that deletes the account, optionally in base64.
        #[schemars(transform = Hint::Multiline, transform = Meaning::Other)]
        deletion_ldif: String = 2,
        /// The LDIF template that undoes a failed creation. Defaults to `deletion_ldif`.
        #[schemars(transform = Hint::Multiline, transform = Meaning::Other)]
        rollback_ldif: String = 3,
        /// The template for usernames.
        #[schemars(transform = Meaning::Other)]
        username_template: String = 4,
        /// The default lease TTL.
        #[schemars(transform = Meaning::Limit)]
        default_ttl: Seconds = 5,
        /// The maximum lease TTL.
        #[schemars(transform = Meaning::Limit)]
        max_ttl: Seconds = 6,
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Credentials {
    /// The account's name.
    #[schemars(transform = Hint::Public)]
    username: String,
    /// Its password.
    password: String,
    /// The DN of each record in `creation_ldif`.
    distinguished_names: Vec<String>,
}

/// A role's templates, rendered for one account.
struct Rendered {
    username: String,
    creation: Vec<Record>,
    deletion: String,
    rollback: String,
}

pub(super) async fn write(mut cx: Context<'_>, body: RoleRequest) -> Result<(), EngineError> {
    let mut role: Role = cx.load(&cx.request.path)?.unwrap_or_default();
    role.update(body)?;
    for source in [&mut role.creation_ldif, &mut role.deletion_ldif, &mut role.rollback_ldif] {
        if let Some(decoded) = ldif::from_base64(source) {
            *source = decoded;
        }
    }
    let is_ordered = role.default_ttl.0 <= role.max_ttl.or(u64::MAX);
    require!(is_ordered, "'default_ttl' must not exceed 'max_ttl'");
    role.render(&cx, "password")?;
    cx.store(&cx.request.path, &role)
}

pub(super) async fn issue(mut cx: Context<'_>) -> Result<Reply<Credentials>, EngineError> {
    let row = format!("role/{}", cx.param("name"));
    let role: Role = cx.load(&row)?.ok_or_else(EngineError::not_found)?;
    let password = config::make_password(&mut cx)?;
    require!(
        !password.starts_with(' ') && !password.contains(char::is_control),
        "LDIF cannot hold the generated password; remove white space from 'password_policy'"
    );
    let Rendered { username, creation, deletion, rollback } = role.render(&cx, &password)?;
    let mut client = config::directory(&mut cx)?.connect().await?;
    // Otherwise the rollback would delete an entry that this request did not create.
    for Record { dn, change } in &creation {
        if matches!(change, Change::Add(_)) {
            require!(client.read(dn, "1.1").await?.is_none(), "the entry {dn:?} already exists");
        }
    }
    let lease = NewLease {
        ttl_ms: role.default_ttl.ms(),
        max_ttl_ms: role.max_ttl.ms(),
        renewable: true,
        private: rollback.into(),
        effect: None,
    };
    Ok(cx.issue(lease, ISSUE_TIME_MAX, async move {
        client.conceal(&password.0);
        let mut distinguished_names = Vec::new();
        for Record { dn, change } in creation {
            client.change(&dn, &change).await?;
            distinguished_names.push(dn);
        }
        let data = Credentials { username, password: password.0.clone(), distinguished_names };
        Ok(Issued::new(data).with_private(deletion))
    }))
}

/// Continues after a refused record, to remove as much access as possible.
pub(super) async fn revoke(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let records = ldif::parse("deletion_ldif", &String::from_utf8_lossy(&lease.private))?;
    let mut client = config::directory(&mut cx)?.connect().await?;
    let (mut records, mut outcome) = (VecDeque::from(records), Ok(()));
    while let Some(Record { dn, change }) = records.pop_front() {
        match client.change(&dn, &change).await {
            Err(error) if is_already_applied(&change, &error) => {
                // One redundant edit also prevents the others, so they are repeated one by one.
                if let Change::Modify(edits) = change
                    && edits.len() > 1
                {
                    for change in edits.into_iter().rev().map(|edit| Change::Modify(vec![edit])) {
                        records.push_front(Record { dn: dn.clone(), change });
                    }
                }
            }
            Err(error) if error.is_refusal() => outcome = outcome.and(Err(error)),
            other => other?,
        }
    }
    Ok(outcome?)
}

pub(super) fn role(cx: &mut Context<'_>, name: &str) -> Result<Role, EngineError> {
    existing(cx, &format!("role/{name}"))
}

fn is_already_applied(change: &Change, error: &Error) -> bool {
    match change {
        Change::Add(_) => error.is(&[Error::ENTRY_EXISTS]),
        Change::Modify(_) => {
            error.is(&[Error::NO_SUCH_OBJECT, Error::NO_SUCH_ATTRIBUTE, Error::VALUE_EXISTS])
                || (error.is(&[Error::UNWILLING]) && error.message.starts_with(AD_NOT_A_MEMBER))
        }
        _ => error.is(&[Error::NO_SUCH_OBJECT]),
    }
}

impl Role {
    fn render(&self, cx: &Context<'_>, password: &str) -> Result<Rendered, EngineError> {
        let [display, role] =
            [cx.request.caller.display_name.as_str(), cx.param("name")].map(inert);
        let mut fields = vec![("DisplayName", display.as_str()), ("RoleName", role.as_str())];
        let template = match self.username_template.as_str() {
            "" => USERNAME_TEMPLATE,
            template => template,
        };
        let username = render(cx.ports(), "username_template", template, &fields)?;
        require!(!username.is_empty(), "'username_template' produces an empty username");
        let ttl = self.default_ttl.or(cx.request.mount.default_lease_ttl_ms / 1000);
        let now = cx.wall_time_ms() / 1000;
        let [issued, expires] = [now, now.saturating_add(ttl.min(self.max_ttl.or(ttl)))]
            .map(|seconds| (format_time(Seconds(seconds).ms()), seconds.to_string()));
        fields.extend([
            ("Username", username.as_str()),
            ("Password", password),
            ("IssueTime", issued.0.as_str()),
            ("IssueTimeSeconds", issued.1.as_str()),
            ("ExpirationTime", expires.0.as_str()),
            ("ExpirationTimeSeconds", expires.1.as_str()),
        ]);
        let checked = |setting: &str, source: &str| {
            let text = Zeroizing::new(render(cx.ports(), setting, source, &fields)?);
            ldif::parse(setting, &text).map(|records| (records, text))
        };
        let creation = checked("creation_ldif", &self.creation_ldif)?.0;
        let deletion = checked("deletion_ldif", &self.deletion_ldif)?.1.to_string();
        let rollback = match self.rollback_ldif.as_str() {
            "" => deletion.clone(),
            source => checked("rollback_ldif", source)?.1.to_string(),
        };
        Ok(Rendered { username, creation, deletion, rollback })
    }
}

/// Templates put a name in both DNs and values, so no escaping fits. Syntax characters are replaced.
fn inert(name: &str) -> String {
    name.replace(|c: char| !c.is_alphanumeric() && !"_.@".contains(c), "-")
}

const USERNAME_TEMPLATE: &str = "v_{{.DisplayName}}_{{.RoleName}}_{{random 10}}_{{unix_time}}";

/// Windows' `ERROR_MEMBER_NOT_IN_ALIAS`.
const AD_NOT_A_MEMBER: &str = "00000561";
