//! `copy/*path`: secrets under a second name, with their whole history as it stands.

use conclave_mount::{Context, EngineError, Response};
use prost::Message;

use super::events::EventType;
use super::transfer::{self, Body, Budget, Kind, Step};

/// Copies a secret, and with `recursive` all secrets below it.
pub(super) async fn names(mut cx: Context<'_>, body: Body) -> Result<Response, EngineError> {
    let steps = transfer::plan(&mut cx, body, Kind::Copy)?;
    let mut budget = Budget::new();
    let count = steps.len();
    for (index, step) in (0_u16..).zip(steps) {
        let Step { target, record, .. } = step;
        let mut copy = record.clone();
        copy.separate(&cx.request.unique, index);
        for version in record.versions.iter().filter(|version| version.has_row()) {
            // A deleted version's data goes along: it can be undeleted there, too.
            let data = record.data(cx.storage(), version)?;
            budget.spend("", data.len())?;
            copy.put_row(cx.storage(), version.number, data)?;
        }
        budget.spend(&target, copy.encoded_len())?;
        copy.created_ms = cx.request.now_ms;
        copy.touch(&cx.request.caller, cx.request.now_ms);
        EventType::DataWrite.emit(cx.storage(), &target, copy.current_version)?;
        copy.store(cx.storage(), &target)?;
    }
    transfer::answer(count)
}
