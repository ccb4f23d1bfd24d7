//! `sys/problems`, and the routes below it.

use std::collections::BTreeMap;

use conclave_kernel::endpoint::{Context, Endpoint};
use conclave_kernel::internal::{Data, is_unconfirmed, may_get_in, typed};
use conclave_kernel::{Error, ErrorCode};
use conclave_mount::effects::{CHANGES, SHOWS};
use conclave_routes::problems::{
    DISMISS, DismissRequest, Dismissed, Kind, LIST, Problems, UNDISMISS, UndismissRequest,
};
use futures::future::join;

use crate::dismissals::{Dismissal, Dismissals};
use crate::{list, managed_keys};

/// The routes of the list. Dismissals work on a full disk, which is itself a problem.
pub fn routes() -> Vec<Endpoint> {
    vec![
        typed(LIST, "List what is wrong, worst first.", read).does(SHOWS),
        typed(DISMISS, "Hide a problem for a time.", dismiss).does(CHANGES).controls(),
        typed(UNDISMISS, "End the dismissal of a problem.", undismiss).does(CHANGES).controls(),
    ]
}

async fn read(cx: &mut Context<'_>) -> Result<Data<Problems>, Error> {
    let mut list = visible(cx).await?;
    if cx.call.location.namespace.is_root() {
        list.ready_for_secrets = list::is_ready(&list);
    }
    if !is_unconfirmed(cx.call) {
        let now_ms = cx.call.now_ms;
        Dismissals::load(cx.tx, now_ms)?.apply(&mut list, cx.kernel.wall_time(now_ms));
    }
    list::truncate(&mut list);
    Data::new(&list)
}

async fn dismiss(cx: &mut Context<'_>, body: DismissRequest) -> Result<Data<Dismissed>, Error> {
    require_read(cx)?;
    cx.kernel.require_feature_level(FEATURE_LEVEL, "dismissing problems")?;
    let (now_ms, ttl_ms) = (cx.call.now_ms, body.ttl.map_or(0, |ttl| ttl.0));
    let selector = selector(body.id, body.subject, body.node, body.namespace)?;
    if !(1000..=TTL_MS_MAX).contains(&ttl_ms) {
        return Err(Error::invalid("'ttl' is required, from 1s to 365d"));
    }
    let reason = body.reason.unwrap_or_default().trim().to_owned();
    if !(1..=REASON_BYTES_MAX).contains(&reason.len()) || reason.contains(char::is_control) {
        let message = format!("'reason' is required: one line of up to {REASON_BYTES_MAX} bytes");
        return Err(Error::invalid(message));
    }
    let by = cx.caller()?.record.display_name.clone();
    let new = Dismissal { from_ms: now_ms, until_ms: now_ms + ttl_ms, reason, by, ..selector };

    let mut list = visible(cx).await?;
    list.problems.retain(|problem| new.hides(problem));
    if list.problems.is_empty() {
        return Err(Error::invalid(
            "no listed problem has this 'id', 'subject', 'node' and 'namespace'; `conclave doctor \
             -format=json` shows them",
        ));
    }
    let mut stored = Dismissals::load(cx.tx, now_ms)?;
    stored.entries.retain(|old| !new.includes(old));
    stored.entries.push(new);
    if stored.entries.len() > DISMISSALS_MAX {
        return Err(Error::invalid(format!(
            "a namespace has at most {DISMISSALS_MAX} dismissals; omit 'subject', or end others"
        )));
    }
    stored.store(cx.tx)?;
    stored.apply(&mut list, cx.kernel.wall_time(now_ms));
    list::truncate(&mut list);
    Data::new(&Dismissed { problems: list.dismissed })
}

async fn undismiss(cx: &mut Context<'_>, body: UndismissRequest) -> Result<Data<Dismissed>, Error> {
    require_read(cx)?;
    let selector = selector(body.id, body.subject, body.node, body.namespace)?;
    let old = Dismissals::load(cx.tx, cx.call.now_ms)?;
    let mut new = old.clone();
    new.entries.retain(|it| !selector.includes(it));
    if new == old {
        return Err(Error::invalid(match old.entries.iter().any(|it| it.id == selector.id) {
            true => {
                "no dismissal has this 'id', 'subject', 'node' and 'namespace'; send only 'id' to \
                 end all of them"
            }
            false => "no dismissal has this 'id'",
        }));
    }
    let mut list = visible(cx).await?;
    list.problems.retain(|it| old.of(it).is_some() && new.of(it).is_none());
    list::truncate(&mut list);
    new.store(cx.tx)?;
    Data::new(&Dismissed { problems: list.problems })
}

/// The responses about dismissals show problems, so they need the permission for the list.
fn require_read(cx: &Context<'_>) -> Result<(), Error> {
    if may_get_in(cx.call, cx.kernel, &cx.call.location.namespace.path, LIST.pattern) {
        return Ok(());
    }
    let message = "permission denied: this also needs 'read' on sys/problems";
    Err(Error::new(ErrorCode::PermissionDenied, message))
}

/// A dismissal that only selects problems. The ID must be known, because the leader has no check
/// for any other.
fn selector(
    id: Option<String>,
    subject: Option<String>,
    node: Option<String>,
    namespace: Option<String>,
) -> Result<Dismissal, Error> {
    let id = id.filter(|id| Kind::from_id(id).is_some());
    let id = id.ok_or_else(|| Error::invalid("'id' must be the ID of a problem in the list"))?;
    let namespace = namespace.map(|path| match path.trim_matches('/') {
        "" => String::new(),
        path => format!("{path}/"),
    });
    Ok(Dismissal { id, subject, node, namespace, ..Dismissal::default() })
}

/// The problems that the caller may see, whether or not they are dismissed.
async fn visible(cx: &mut Context<'_>) -> Result<Problems, Error> {
    let (kernel, namespace) = (cx.kernel, cx.call.location.namespace.clone());
    let id = namespace.id()?;
    // The caller's token may have been revoked, so it learns nothing about stored objects.
    let is_unconfirmed = is_unconfirmed(cx.call);
    let members = async {
        if namespace.is_root() { list::of_members(kernel).await } else { Problems::default() }
    };
    let stored = async {
        if is_unconfirmed {
            let unchecked = vec![list::unchecked("the stored state", "no quorum has responded")];
            return Problems { unchecked, ..Problems::default() };
        }
        list::of_stored_state(kernel, id).await
    };
    let (mut members, stored) = join(members, stored).await;
    if !is_unconfirmed {
        managed_keys::describe(cx, &mut members.problems).await?;
    }
    restrict(cx, list::join(members, stored))
}

/// Drops what belongs to namespaces in which the caller could not read the list, and makes
/// the other paths relative.
fn restrict(cx: &Context<'_>, mut list: Problems) -> Result<Problems, Error> {
    let (kernel, own) = (cx.kernel, &cx.call.location.namespace.path);
    let table = kernel.namespaces.at(&mut kernel.transaction())?;
    // A sealed namespace has no policies to consult, and shows nothing but its path.
    let is_sealed = |path: &str| {
        let id = table.get(path).and_then(|namespace| namespace.id().ok());
        id.is_some_and(|id| kernel.enter(&mut kernel.transaction(), id).is_err())
    };
    let mut verdicts = BTreeMap::new();
    let mut keep = |path: &mut String| {
        let Some(relative) = path.strip_prefix(own.as_str()).map(str::to_owned) else {
            return false;
        };
        let may_list = || may_get_in(cx.call, kernel, path, LIST.pattern);
        let decide = || relative.is_empty() || may_list() || is_sealed(path);
        let is_visible = *verdicts.entry(path.clone()).or_insert_with(decide);
        *path = relative;
        is_visible
    };
    list.problems.retain_mut(|problem| keep(&mut problem.namespace));
    list.unchecked.retain_mut(|check| keep(&mut check.namespace));
    if verdicts.values().any(|is_visible| !is_visible) {
        let reason = "they are locked, or the token's policies do not allow reading their list";
        list.unchecked.push(list::unchecked("some namespaces below this one", reason));
    }
    Ok(list)
}

/// A leader of an earlier level has neither these routes nor the metric that honors them.
const FEATURE_LEVEL: u32 = 7;
const DISMISSALS_MAX: usize = 100;
const REASON_BYTES_MAX: usize = 512;
const TTL_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;
