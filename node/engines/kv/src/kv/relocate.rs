//! `move/*path`: secrets under another name. Names point to objects, so that only names are
//! rewritten, and no version's row.

use conclave_mount::{Context, EngineError, Response};
use prost::Message;

use super::events::EventType;
use super::record::NameRecord;
use super::transfer::{self, Body, Budget, Kind};

/// Moves a secret, and with `recursive` all secrets below it.
pub(super) async fn names(mut cx: Context<'_>, body: Body) -> Result<Response, EngineError> {
    let steps = transfer::plan(&mut cx, body, Kind::Move)?;
    let mut budget = Budget::new();
    let count = steps.len();
    for mut step in steps {
        budget.spend(&step.source, 0)?;
        budget.spend(&step.target, step.record.encoded_len())?;
        NameRecord::forget(cx.storage(), &step.source)?;
        step.record.touch(&cx.request.caller, cx.request.now_ms);
        step.record.store(cx.storage(), &step.target)?;
        EventType::MetadataDelete.emit(cx.storage(), &step.source, 0)?;
        EventType::DataWrite.emit(cx.storage(), &step.target, step.record.current_version)?;
    }
    transfer::answer(count)
}
