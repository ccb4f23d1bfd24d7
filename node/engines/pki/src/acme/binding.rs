//! External account binding (RFC 8555, section 7.3.4): a key that creates one account.

use conclave_mount::{Context, Response};
use prost::Message;
use serde_json::{Map, Value, json};
use zeroize::ZeroizeOnDrop;

use super::directory::path_of;
use super::jws::{self, Jwk, Jws};
use super::problem::{Kind, Outcome};
use super::request::Call;
use crate::error::Result;
use crate::fields::{listing, make_id, now, rfc3339};
use crate::store::children;

pub(super) const DIRECTORY: &str = "acme/bindings";
/// In base64url, this is `eab-`. A key that started with a hyphen would look like a command's flag.
const KEY_PREFIX: [u8; 3] = [0x79, 0xa6, 0xfe];

#[derive(Message, ZeroizeOnDrop)]
#[prost(skip_debug)]
pub(super) struct Binding {
    #[prost(bytes = "vec", tag = "1")]
    pub(super) key: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(super) directory: String,
    #[prost(uint64, tag = "3")]
    pub(super) created_at: u64,
}

impl Binding {
    pub(super) fn row(id: &str) -> String {
        format!("{DIRECTORY}/{id}")
    }

    fn view(&self) -> Value {
        json!({
            "key_type": "hs",
            "acme_directory": format!("{}directory", self.directory),
            "created_on": rfc3339(self.created_at),
        })
    }
}

pub(super) async fn create(mut cx: Context<'_>) -> Result<Response> {
    let (id, key) = (make_id(&cx), [&KEY_PREFIX[..], &cx.random::<33>()].concat());
    let binding = Binding { key, directory: path_of(&cx), created_at: now(&cx) };
    cx.store(&Binding::row(&id), &binding)?;
    let mut view = binding.view();
    (view["id"], view["key"]) = (id.into(), jws::encode(&binding.key).into());
    Response::json(&view)
}

pub(super) async fn list(mut cx: Context<'_>) -> Result<Response> {
    let mut info = Map::new();
    for id in children(&mut cx, DIRECTORY)? {
        info.extend(cx.load::<Binding>(&Binding::row(&id))?.map(|binding| (id, binding.view())));
    }
    listing(info)
}

pub(super) async fn delete(mut cx: Context<'_>) -> Result<()> {
    cx.delete(&Binding::row(cx.param("key_id")))
}

/// Checks that `message` binds the caller's key, deletes the binding key, and returns its ID.
pub(super) fn redeem(cx: &mut Context<'_>, call: &Call<'_>, message: &Jws) -> Outcome<String> {
    let header = message.header()?;
    let id = header.kid.ok_or_else(|| Kind::Malformed.because("the binding needs kid"))?;
    let binding = cx.load::<Binding>(&Binding::row(&id))?;
    let binding = binding.filter(|one| one.directory == call.directory.path).ok_or_else(|| {
        Kind::Unauthorized.because("the binding key is unknown, used, or for another directory")
    })?;
    let bound: Jwk = jws::parse(&message.verify_mac(&binding.key)?)?;
    let matches = bound == call.key && header.url == call.directory.request_url(cx);
    Kind::Unauthorized.unless(matches, "the binding is for another key or URL")?;
    cx.delete(&Binding::row(&id))?;
    Ok(id)
}
