//! Runs an operation on one item or on `batch_input`, where each item fails on its own.

use std::sync::Arc;

use aws_lc_rs::rsa::KeySize;
use conclave_mount::{Context, EngineError, ErrorCode, Reply};
use schemars::JsonSchema;
use serde::Serialize;

use crate::key::{Keyring, Kind};

/// The items of a request. Without `batch_input` there is one, and its error is the request's.
pub(super) struct Batch<I> {
    pub(super) items: Vec<I>,
    pub(super) is_batch: bool,
}

/// An item of a batch.
pub(super) trait Item: Send + 'static {
    fn into_reference(self) -> Option<String>;
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Results<T> {
    #[serde(flatten)]
    single: Option<T>,
    /// One result for each item of `batch_input`, in the same order.
    #[serde(skip_serializing_if = "Option::is_none")]
    batch_results: Option<Vec<ItemResult<T>>>,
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
    pub(super) fn new(batch_input: Option<Vec<I>>, single: I) -> Result<Self, EngineError> {
        match batch_input {
            Some(items) if items.is_empty() => {
                Err(EngineError::invalid("missing batch input to process"))
            }
            Some(items) => Ok(Self { items, is_batch: true }),
            None => Ok(Self { items: vec![single], is_batch: false }),
        }
    }

    /// Runs a symmetric operation, which takes about a microsecond an item.
    pub(super) fn run_inline<T: Default>(
        self,
        operation: impl Fn(&I) -> Result<T, EngineError>,
    ) -> Result<Results<T>, EngineError> {
        if let ([item], false) = (self.items.as_slice(), self.is_batch) {
            return Ok(Results { single: Some(operation(item)?), batch_results: None });
        }
        Ok(Results { single: None, batch_results: Some(run_all(self.items, operation)?) })
    }

    /// Runs an operation of `ring`'s type. Long public-key batches go to a worker thread in parts,
    /// so that they delay neither other requests nor key generation.
    pub(super) async fn run<T: Default + Send + 'static>(
        self,
        cx: &mut Context<'_>,
        ring: Keyring,
        operation: impl Fn(&Keyring, &I) -> Result<T, EngineError> + Send + Sync + 'static,
    ) -> Result<Results<T>, EngineError> {
        let inline_max = match ring.kind() {
            Kind::Aead(_) | Kind::Hmac => usize::MAX,
            Kind::Rsa(_) => 1,
            Kind::Ed25519 | Kind::Ecdsa(_) | Kind::MlDsa(_) => 8,
        };
        if self.items.len() <= inline_max {
            if matches!(ring.kind(), Kind::Rsa(size) if size != KeySize::Rsa2048) {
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
        Ok(Results { single: None, batch_results: Some(results) })
    }
}

impl<T: Serialize> Results<T> {
    /// The response with status 400 if any item failed, or `partial_status` if only some did.
    pub(super) fn reply(&self, partial_status: u16) -> Result<Reply<Self>, EngineError> {
        let results = self.batch_results.as_deref().unwrap_or_default();
        let reply = Reply::new(self)?;
        Ok(match results.iter().filter(|result| result.error.is_some()).count() {
            0 => reply,
            failed if failed == results.len() => reply.with_status(400),
            _ => reply.with_status(partial_status),
        })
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
        let (result, error) = match operation(&item) {
            Ok(result) => (result, None),
            Err(error) if error.code == ErrorCode::Internal => return Err(error),
            Err(error) => (T::default(), Some(error.message)),
        };
        results.push(ItemResult {
            result,
            error,
            reference: item.into_reference().unwrap_or_default(),
        });
    }
    Ok(results)
}

const ITEMS_PER_PART: usize = 64;
