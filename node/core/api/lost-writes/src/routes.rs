//! `sys/storage/raft/region/lost-writes`.

use std::collections::BTreeMap;

use conclave_barrier::{Path, Transaction};
use conclave_kernel::endpoint::{Context, Endpoint, delete, get};
use conclave_kernel::{Error, Response, errors, rows};
use conclave_mount::effects::{DELETES, SHOWS};
use serde_json::json;

use crate::report::{LostWrite, Report, path};

/// The routes that read and delete the reports.
pub fn routes() -> Vec<Endpoint> {
    vec![
        get(PATH, "List the writes that forced promotions lost.", read).does(SHOWS).sudo(),
        delete(PATH, "Delete the reports of lost writes.", clear).does(DELETES).sudo(),
    ]
}

async fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let (mut reports, mut merged) = (Vec::new(), BTreeMap::<_, Vec<String>>::new());
    for row in stored(cx.tx)? {
        let Report { node, epoch, entries, writes, omitted, warnings } =
            rows::read(cx.tx, &row)?.unwrap_or_default();
        for write in writes {
            merged.entry((epoch, write)).or_default().push(node.clone());
        }
        reports.push(json!({
            "node": node, "epoch": epoch, "entries": entries, "omitted": omitted,
            "warnings": warnings,
        }));
    }
    let writes = merged.into_iter().map(|((epoch, write), nodes)| {
        let LostWrite { namespace, mount, key, revision } = write;
        let operation = if revision == 0 { "delete" } else { "write" };
        json!({
            "epoch": epoch, "namespace": namespace, "mount": mount, "key": key,
            "operation": operation, "revision": (revision > 0).then_some(revision), "nodes": nodes,
        })
    });
    Response::json(&json!({"reports": reports, "writes": Vec::from_iter(writes)}))
}

async fn clear(cx: &mut Context<'_>) -> Result<Response, Error> {
    for row in stored(cx.tx)? {
        cx.tx.delete(&row).map_err(errors::from_barrier)?;
    }
    Ok(Response::empty())
}

fn stored(tx: &mut Transaction) -> Result<Vec<Path>, Error> {
    let page = tx.list(&path(None), None, REPORTS_MAX).map_err(errors::from_barrier)?;
    Ok(page.names.into_iter().map(|name| path(Some(name))).collect())
}

const PATH: &str = "sys/storage/raft/region/lost-writes";
/// The reports that one request reads or deletes.
const REPORTS_MAX: usize = 256;
