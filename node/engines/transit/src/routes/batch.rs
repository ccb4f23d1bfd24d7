//! Runs an operation on one item or on `batch_input`, where each item fails on its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aws_lc_rs::rsa::KeySize;
use conclave_mount::{Context, EngineError, ErrorCode, Reply};
use futures::future::{BoxFuture, join_all};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::IgnoredAny;

use super::ignored;
use crate::key::{Devices, Keyring, Kind, is_callers_fault};

/// The items of a request. Without `batch_input` there is one, and its error is the request's.
pub(super) struct Batch<I> {
    pub(super) items: Vec<I>,
    pub(super) is_batch: bool,
    pub(super) warnings: Vec<String>,
}

/// An item of a batch.
pub(super) trait Item: Send + Sync + 'static {
    fn into_reference(self) -> Option<String>;

    /// The names of the fields that are not empty, except `reference`.
    fn fields(&self) -> impl Iterator<Item = &str>;
}

/// An operation that waits for a device.
pub(super) type Pending<'a, T> = BoxFuture<'a, Result<T, EngineError>>;

/// The fields of an item that no operation reads.
pub(super) type UnknownFields = BTreeMap<String, IgnoredAny>;

#[derive(Serialize, JsonSchema)]
pub(crate) struct Results<T> {
    #[serde(flatten)]
    single: Option<T>,
    /// One result for each item of `batch_input`, in the same order.
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_results: Option<Vec<ItemResult<T>>>,
    #[serde(skip)]
    warnings: Vec<String>,
}

#[derive(Serialize, JsonSchema)]
struct ItemResult<T> {
    #[serde(flatten)]
    result: T,
    /// Why this item failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// The item's `reference`.
    reference: String,
}

impl<I: Item> Batch<I> {
    /// `single` holds the request's top-level fields. They are not defaults for `batch_input`: Vault
    /// ignores them there, so a ciphertext from such a request is not bound to them.
    pub(super) fn new(batch_input: Option<Vec<I>>, single: I) -> Result<Self, EngineError> {
        let Some(items) = batch_input else {
            return Ok(Self { items: vec![single], is_batch: false, warnings: Vec::new() });
        };
        if items.is_empty() {
            return Err(EngineError::invalid("missing batch input to process"));
        }
        let warning = |field| ignored(field, "set it in each item of 'batch_input'");
        Ok(Self { items, is_batch: true, warnings: single.fields().map(warning).collect() })
    }

    /// Warns of each field of an item that is not in `used`, or that `ring`'s key does not use.
    pub(super) fn warn_of_unused(&mut self, used: &[&str], ring: &Keyring) {
        let mut named = BTreeSet::new();
        for field in self.items.iter().flat_map(I::fields) {
            let Some(reason) = why_unused(field, used, ring) else { continue };
            if named.len() < WARNINGS_MAX && named.insert(field) {
                self.warnings.push(ignored(field, reason));
            }
        }
    }

    /// Runs a symmetric operation, which takes about a microsecond an item.
    pub(super) fn run_inline<T: Default>(
        self,
        operation: impl Fn(&I) -> Result<T, EngineError>,
    ) -> Result<Results<T>, EngineError> {
        let Self { items, is_batch, warnings } = self;
        if let ([item], false) = (items.as_slice(), is_batch) {
            return Ok(Results { single: Some(operation(item)?), batch_results: None, warnings });
        }
        Ok(Results { single: None, batch_results: Some(run_all(items, operation)?), warnings })
    }

    /// Runs an operation of `ring`'s type. Long public-key batches go to a worker thread in parts,
    /// so that they delay neither other requests nor key generation.
    pub(super) async fn run<T: Default + Send + 'static>(
        self,
        cx: &mut Context<'_>,
        ring: Keyring,
        operation: impl Fn(&Keyring, &I) -> Result<T, EngineError> + Send + Sync + 'static,
    ) -> Result<Results<T>, EngineError> {
        let kind = ring.kind_that(|kind| !matches!(kind, Kind::Aead(_) | Kind::Hmac));
        let inline_max = match kind {
            Kind::Aead(_) | Kind::Hmac | Kind::Managed => usize::MAX,
            Kind::Rsa(_) => 1,
            Kind::Ed25519 | Kind::Ecdsa(_) | Kind::MlDsa(_) => 8,
        };
        if self.items.len() <= inline_max {
            if matches!(kind, Kind::Rsa(size) if size != KeySize::Rsa2048) {
                cx.offload().await;
            }
            return self.run_inline(|item| operation(&ring, item));
        }
        let operation = Arc::new(move |item: &I| operation(&ring, item));
        let mut results = Vec::with_capacity(self.items.len());
        let mut items = self.items.into_iter();
        while items.len() > 0 {
            let part: Vec<I> = items.by_ref().take(ITEMS_PER_PART).collect();
            let operation = operation.clone();
            let work = cx.blocking(move || run_all(part, &*operation));
            results.extend(work.await?);
        }
        Ok(Results { single: None, batch_results: Some(results), warnings: self.warnings })
    }

    /// Runs an operation that may call a device, on several items at a time. An outage fails the
    /// whole request, so it costs one deadline.
    pub(super) fn run_on_devices<T: Default + Send + 'static>(
        self,
        devices: Devices,
        operation: impl for<'a> Fn(&'a Devices, &'a I) -> Pending<'a, T> + Send + Sync + 'static,
    ) -> Pending<'static, Results<T>> {
        Box::pin(async move {
            let Self { items, is_batch, warnings } = self;
            let mut outcomes = Vec::with_capacity(items.len());
            // A device that has been unavailable gets only one call at a time, until one succeeds.
            let (mut rest, mut width) = (items.as_slice(), 1);
            while let Some(part) = rest.chunks(width).next() {
                let calls = Vec::from_iter(part.iter().map(|item| operation(&devices, item)));
                for outcome in join_all(calls).await {
                    match outcome {
                        Err(error) if !is_batch || !is_callers_fault(&error) => return Err(error),
                        Err(_) => {}
                        Ok(_) => width = DEVICE_CALLS_MAX,
                    }
                    outcomes.push(outcome);
                }
                rest = &rest[part.len()..];
            }
            if !is_batch {
                let single = outcomes.pop().transpose()?;
                return Ok(Results { single, batch_results: None, warnings });
            }
            let results = items.into_iter().zip(outcomes).map(|(item, it)| item_result(item, it));
            let batch_results = Some(results.collect::<Result<_, _>>()?);
            Ok(Results { single: None, batch_results, warnings })
        })
    }
}

impl<T: Serialize> Results<T> {
    /// The response with status 200, even if items failed.
    pub(super) fn into_reply(self) -> Result<Reply<Self>, EngineError> {
        Ok(Reply::new(&self)?.with_warnings(self.warnings))
    }

    /// The response with status 400 if any item failed, or `partial_status` if only some did.
    pub(super) fn reply(self, partial_status: u16) -> Result<Reply<Self>, EngineError> {
        let results = self.batch_results.as_deref().unwrap_or_default();
        let failed = results.iter().filter(|result| result.error.is_some()).count();
        let (total, reply) = (results.len(), self.into_reply()?);
        Ok(match failed {
            0 => reply,
            _ if failed == total => reply.with_status(400),
            _ => reply.with_status(partial_status),
        })
    }
}

pub(super) fn why_unused(field: &str, used: &[&str], ring: &Keyring) -> Option<&'static str> {
    if !used.contains(&field) {
        Some("this operation does not read it there")
    } else if field == "context" && !ring.settings().derived {
        Some("the key is not derived")
    } else if field.ends_with("padding_scheme") && !matches!(ring.kind(), Kind::Rsa(_)) {
        Some("the key is not an RSA key")
    } else {
        None
    }
}

/// Checks `partial_failure_response_code`.
pub(super) fn partial_status(code: Option<u16>) -> Result<u16, EngineError> {
    match code {
        None | Some(0) => Ok(400),
        Some(code @ (200..=203 | 206..=299 | 400..=599)) => Ok(code),
        Some(_) => Err(EngineError::invalid(
            "'partial_failure_response_code' must be a 2xx, 4xx or 5xx status that allows a body",
        )),
    }
}

fn run_all<I: Item, T: Default>(
    items: Vec<I>,
    operation: impl Fn(&I) -> Result<T, EngineError>,
) -> Result<Vec<ItemResult<T>>, EngineError> {
    let mut results = Vec::with_capacity(items.len());
    for item in items {
        let outcome = operation(&item);
        results.push(item_result(item, outcome)?);
    }
    Ok(results)
}

fn item_result<T: Default>(
    item: impl Item,
    outcome: Result<T, EngineError>,
) -> Result<ItemResult<T>, EngineError> {
    let (result, error) = match outcome {
        Ok(result) => (result, None),
        Err(error) if error.code == ErrorCode::Internal => return Err(error),
        Err(error) => (T::default(), Some(error.message)),
    };
    Ok(ItemResult { result, error, reference: item.into_reference().unwrap_or_default() })
}

/// The most calls that one request has at devices.
const DEVICE_CALLS_MAX: usize = 16;
const ITEMS_PER_PART: usize = 64;
const WARNINGS_MAX: usize = 16;
