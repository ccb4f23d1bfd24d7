//! Records which Vault was imported and what the import created, for `conclave migrate back`.
//!
//! The inventory is read from the new cluster. An object that was left out is therefore not in it,
//! and does not look deleted later.

use std::collections::BTreeSet;

use conclave_inventory::{Entry, Refusal, Server, Walk, fields};
use conclave_mount::{ErrorCode, Operation};
use conclave_sys_api::import_record::{Origin, store_page};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::target::block_on;
use crate::{Namespace, Result};

/// Records a namespace, except its quotas. Returns the number of pages.
pub(crate) fn record(namespace: &Namespace) -> Result<usize> {
    store(namespace, 0, |walk| block_on(Box::pin(walk.namespace())))
}

/// Adds the quotas to the root namespace's pages, and records the Vault.
pub(crate) fn finish(root: &Namespace, pages: usize) -> Result {
    store(root, pages, |walk| block_on(Box::pin(walk.quotas())))?;
    let text = |key: &str, field: &str| root.source.peek(key).ok()??.text(field).ok();
    let mut origin = Origin::default();
    origin.imported_ms = root.now_ms();
    origin.cluster_id = text("core/cluster/local/info", "id").unwrap_or_default();
    let leaders = root.source.keys("core/leader/");
    let leaders = leaders.map(|key| text(&format!("core/leader/{key}"), "redirect_addr"));
    // Storage without high availability records no leader. `api_addr` can also be a template.
    let configured = root.target.vault.api_addr.clone().filter(|it| !it.contains("{{"));
    for address in leaders.chain([configured]) {
        let address = address.filter(|it| !it.is_empty() && !origin.addresses.contains(it));
        origin.addresses.extend(address);
    }
    root.transact(move |_, tx, _| origin.store(tx))
}

fn store(
    namespace: &Namespace,
    first_page: usize,
    walk: impl FnOnce(&mut Walk<'_, Reader<'_>>),
) -> Result<usize> {
    namespace.target.flush()?;
    // Vault never had the import's own token.
    let own = namespace.target.request(Operation::Read, "", "auth/token/lookup-self", &Value::Null);
    let own = own.ok().and_then(|token| token["accessor"].as_str().map(String::from));
    let mut pages: Vec<String> = Vec::new();
    let mut found = |entry: Entry, _| {
        if own.as_ref().is_some_and(|accessor| entry.path.ends_with(accessor)) {
            return;
        }
        let line = serde_json::to_string(&entry).expect("an entry has only string keys") + "\n";
        match pages.last_mut().filter(|page| page.len() < PAGE_BYTES) {
            Some(page) => page.push_str(&line),
            None => pages.push(line),
        }
    };
    walk(&mut Walk::new(&Reader(namespace), CONCURRENCY, &mut found));
    let count = pages.len();
    for (number, page) in (first_page..).zip(pages) {
        namespace.transact(move |_, tx, _| store_page(tx, number, &page))?;
        namespace.target.flush()?;
    }
    Ok(count)
}

struct Reader<'a>(&'a Namespace);

impl Reader<'_> {
    /// The response's data, and whether a list has more pages.
    async fn send<T: serde::de::DeserializeOwned>(
        &self,
        operation: Operation,
        path: &str,
        after: Option<&String>,
    ) -> Result<(Option<T>, bool), Refusal> {
        let Namespace { target, path: namespace, .. } = self.0;
        let mut request = target.as_root(operation, namespace, path, &Value::Null);
        request.query.extend(after.map(|name| ("after".to_owned(), name.clone())));
        match target.execute(&request).await {
            Ok(response) => {
                let data = response.data.filter(|data| !data.is_empty());
                let data = data.map_or(Ok(None), |data| serde_json::from_slice(&data));
                let data = data.map_err(|_| Refusal::Failed("the response is not JSON".into()))?;
                Ok((data, response.has_more))
            }
            Err(error) => match error.code {
                ErrorCode::NotFound | ErrorCode::UnsupportedOperation => Ok((None, false)),
                ErrorCode::InvalidRequest => Err(Refusal::Invalid(error.message)),
                _ => Err(Refusal::Failed(error.message)),
            },
        }
    }
}

impl Server for Reader<'_> {
    fn is_conclave(&self) -> bool {
        true
    }

    async fn read(&self, path: &str) -> Result<Option<Box<RawValue>>, Refusal> {
        Ok(self.send(Operation::Read, path, None).await?.0)
    }

    async fn list(&self, path: &str) -> Result<Vec<String>, Refusal> {
        // This list would read every token of the cluster to find `auth/`, which the walk skips.
        if path == "sys/leases/lookup/" {
            let mounts = self.send::<Value>(Operation::Read, "sys/mounts", None).await?.0;
            let mounts = mounts.unwrap_or_default();
            let tops = fields::entries(&mounts).filter_map(|it| it.0.split_inclusive('/').next());
            return Ok(BTreeSet::from_iter(tops).into_iter().map(String::from).collect());
        }
        let mut names = Vec::new();
        loop {
            let (page, has_more) = self.send::<Value>(Operation::List, path, names.last()).await?;
            let (page, before) = (page.unwrap_or_default(), names.len());
            let keys = page["keys"].as_array().into_iter().flatten();
            names.extend(keys.filter_map(Value::as_str).map(String::from));
            if !has_more || names.len() == before {
                return Ok(names);
            }
        }
    }
}

/// Concurrent reads share a read barrier.
const CONCURRENCY: usize = 64;
const PAGE_BYTES: usize = 256 << 10;
