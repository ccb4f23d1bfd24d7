//! Authenticates ACME requests (RFC 8555, section 6), and completes their responses.

use std::future::ready;

use conclave_mount::{Context, Handler, Raw};
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::config::ALWAYS_REQUIRED;
use super::directory::Directory;
use super::jws::{self, Jwk, Jws};
use super::nonce;
use super::problem::{Failure, Kind, Outcome, Problem};
use super::records::{Account, Status};
use crate::error::Result;

/// A request whose signature, nonce and URL have been checked.
pub(super) struct Call<'a> {
    pub(super) directory: &'a Directory,
    /// The key that signed it.
    pub(super) key: Jwk,
    /// Absent if the request carries its key instead of an account's URL.
    account: Option<Account>,
    /// Empty if the request only reads.
    pub(super) payload: Vec<u8>,
}

impl Call<'_> {
    pub(super) fn account(&self) -> std::result::Result<&Account, Problem> {
        self.account.as_ref().ok_or_else(|| Kind::Malformed.because("this request needs kid"))
    }

    pub(super) fn body<T: DeserializeOwned>(&self) -> std::result::Result<T, Problem> {
        jws::parse(if self.payload.is_empty() { b"{}" } else { &self.payload })
    }

    fn spend(
        &self,
        cx: &mut Context<'_>,
        nonce: nonce::Unspent,
        outcome: Outcome<Raw>,
    ) -> Outcome<Raw> {
        // A stranger's failed request stores nothing.
        if outcome.is_ok() || self.account.is_some() {
            nonce.spend(cx)?;
        }
        outcome
    }
}

pub(super) fn unsigned(
    handler: impl Fn(&mut Context<'_>, &Directory) -> Outcome<Raw> + Send + Sync + 'static,
) -> impl for<'a> Handler<'a, (), Raw> {
    move |mut cx: Context<'_>| {
        ready(Directory::of(&mut cx).map_or_else(report, |directory| {
            let outcome = handler(&mut cx, &directory);
            complete(&mut cx, &directory, outcome)
        }))
    }
}

pub(super) fn signed(
    handler: fn(&mut Context<'_>, &Call<'_>) -> Outcome<Raw>,
) -> impl for<'a> Handler<'a, (), Raw> {
    unsigned(move |cx, directory| {
        let (call, nonce) = authenticate(cx, directory)?;
        let outcome = handler(cx, &call);
        call.spend(cx, nonce, outcome)
    })
}

/// [`signed`] for a handler that waits.
pub(super) async fn serve_signed(
    mut cx: Context<'_>,
    handler: for<'a> fn(&'a mut Context<'_>, &'a Call<'_>) -> BoxFuture<'a, Outcome<Raw>>,
) -> Result<Raw> {
    let directory = match Directory::of(&mut cx) {
        Ok(directory) => directory,
        Err(failure) => return report(failure),
    };
    let handling = async {
        let (call, nonce) = authenticate(&mut cx, &directory)?;
        let outcome = handler(&mut cx, &call).await;
        call.spend(&mut cx, nonce, outcome)
    };
    let outcome = handling.await;
    complete(&mut cx, &directory, outcome)
}

fn complete(cx: &mut Context<'_>, directory: &Directory, outcome: Outcome<Raw>) -> Result<Raw> {
    Ok(outcome
        .or_else(report)?
        .with_header("replay-nonce", nonce::make(cx)?)
        .with_header("link", format!("<{}>;rel=\"index\"", directory.url("directory"))))
}

fn authenticate<'a>(
    cx: &mut Context<'_>,
    directory: &'a Directory,
) -> Outcome<(Call<'a>, nonce::Unspent)> {
    let message: Jws = jws::parse(&cx.request.raw_body())?;
    let header = message.header()?;
    let nonce = nonce::check(cx, &header.nonce.unwrap_or_default())?;
    let is_here = header.url == directory.request_url(cx);
    Kind::Unauthorized.unless(is_here, "the JWS url does not match the request")?;
    let (key, account) = match (header.jwk, header.kid) {
        (Some(key), None) => (key, None),
        (None, Some(url)) => {
            let id = url.strip_prefix(&directory.url("account/")).unwrap_or_default();
            let account = Account::load(cx, id)?.filter(|one| one.directory == directory.path);
            let missing = || Kind::AccountDoesNotExist.because("no such account in this directory");
            let account = account.ok_or_else(missing)?;
            (account.key.clone(), Some(account))
        }
        _ => return Err(Kind::Malformed.because("the JWS needs either jwk or kid").into()),
    };
    let payload = message.verify(&key)?;
    account.iter().try_for_each(|account| check_usable(account, directory))?;
    Ok((Call { directory, key, account, payload }, nonce))
}

pub(super) fn check_usable(account: &Account, directory: &Directory) -> Outcome<()> {
    let is_valid = account.status() == Status::Valid;
    Kind::Unauthorized.unless(is_valid, "the account is deactivated or revoked")?;
    let is_bound = !account.binding_id.is_empty() || directory.config.eab_policy != ALWAYS_REQUIRED;
    Ok(Kind::ExternalAccountRequired.unless(is_bound, "the account has no external binding")?)
}

pub(super) fn json(body: &Value) -> Raw {
    Raw::new("application/json", body.to_string())
}

pub(super) fn report(failure: Failure) -> Result<Raw> {
    match failure {
        Failure::Client(problem) => {
            Ok(Raw::json("application/problem+json", &problem)?.with_status(problem.status as u16))
        }
        Failure::Server(error) => Err(error),
    }
}
