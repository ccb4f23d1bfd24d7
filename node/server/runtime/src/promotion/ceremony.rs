//! `sys/storage/raft/region/promote`: previews a promotion, and runs it on a threshold of shares.
//!
//! It takes no token, because a node without a quorum cannot tell whether a token is still valid.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_barrier::{RootKey, SealRecord};
use conclave_core::internal::end_ceremony_step;
use conclave_core::{Error, ErrorCode, NODE_ROUTES, Operation, Request, Response};
use conclave_mount::RouteTable as _;
use conclave_mount::fields::Boolean;
use conclave_ports::Ports;
use conclave_promotion::{Host as _, Plan, PromotionError};
use conclave_routes::status::{PROMOTE, PromoteRequest, Promotion, PromotionQuery};
use conclave_seal::{Ceremony, Share, share_recipient};
use serde_json::json;

use super::preview::Preview;
use super::{INTERVAL, Promoter};
use crate::audit::fields;
use crate::data_dir::MemberStore;
use crate::errors::{from_seal, internal, not_initialized};
use crate::key_ceremonies::unmasked_record;
use crate::stored_state;

/// The shares that operators have submitted to this node. Times are monotonic.
pub(super) struct Attempt {
    shares: Ceremony,
    last_share_at: Duration,
    /// The region to which the holders of `shares` have agreed.
    region: String,
    /// Whether they have agreed to a rehearsal.
    is_rehearsal: bool,
    /// When the last survey ended, and its plan or the reason why there is none.
    survey: Option<(Duration, Result<Preview, String>)>,
}

impl Attempt {
    pub(super) fn new(ports: &Ports) -> Self {
        Self {
            shares: Ceremony::new(ports.rng.clone()),
            last_share_at: Duration::ZERO,
            region: String::new(),
            is_rehearsal: false,
            survey: None,
        }
    }

    /// Discards old shares, so that they cannot count in a later outage.
    pub(super) fn expire(&mut self, now: Duration) {
        if now > self.last_share_at + SHARE_AGE_MAX {
            self.shares.reset();
        }
    }
}

impl Promoter {
    /// Whether a request is for this route, which the node serves without a core.
    pub(crate) fn serves(request: &Request) -> bool {
        request.path == PATH && !request.query.contains_key("help")
    }

    pub(crate) async fn serve_client(&self, request: Request) -> Result<Response, Error> {
        if !matches!(request.operation, Operation::Read | Operation::Write) {
            return Err(Error::new(ErrorCode::UnsupportedOperation, "unsupported operation"));
        }
        let is_root = matches!(request.namespace.trim_matches('/'), "" | "root");
        if !is_root || request.wrap.is_some() {
            return Err(Error::invalid("a promotion takes no namespace and no response wrapping"));
        }
        self.base.check_may_hold_keys()?;
        let Some(store) = self.base.phase().store().cloned() else {
            return Err(self.base.core().err().unwrap_or_else(not_initialized));
        };
        if request.operation == Operation::Read {
            let mut attempt = self.attempt.lock().await;
            let query: PromotionQuery =
                serde_json::from_value(json!(request.query)).map_err(|e| Error::from_json(&e))?;
            let region = self.region(query.region, &attempt);
            return Response::json(&self.status(&store, &mut attempt, &region).await?);
        }
        let (share, region, is_rehearsal) = parse_body(&request.body)?;
        let audit = self.auditor.begin(PATH, json!({"reset": share.is_none()})).await?;
        let status = self.submit(&store, share, region, is_rehearsal).await;
        let outcome = status.as_ref().map(|status| fields(json!(status)));
        let is_complete = status.as_ref().is_ok_and(|status| status.complete);
        end_ceremony_step(audit, is_complete, outcome).await;
        let route = NODE_ROUTES.find_pattern(Operation::Write, PATH);
        let warning = route.and_then(|route| route.warn_of_unknown_fields(&request.body));
        Ok(Response { warnings: Vec::from_iter(warning), ..Response::json(&status?)? })
    }

    /// Adds a share, or discards all with `None`.
    async fn submit(
        &self,
        store: &Arc<MemberStore>,
        share: Option<Share>,
        region: Option<String>,
        is_rehearsal: bool,
    ) -> Result<Promotion, Error> {
        let mut attempt = self.attempt.lock().await;
        let region = self.region(region, &attempt);
        let Some(share) = share else {
            attempt.shares.reset();
            return self.status(store, &mut attempt, &self.topology.own().region).await;
        };
        let preview = self.plan(store, &mut attempt).await.map_err(Error::invalid)?;
        let mut preview = preview.in_region(&region)?;
        if attempt.shares.progress().given > 0 && region != attempt.region {
            return Err(Error::invalid("the earlier shares are for another 'region'; reset them"));
        }
        if attempt.shares.progress().given > 0 && is_rehearsal != attempt.is_rehearsal {
            return Err(Error::invalid(
                "send 'rehearsal' with every share or with none; or reset them",
            ));
        }
        (attempt.region, attempt.is_rehearsal) = (region, is_rehearsal);
        preview.plan.is_rehearsal = is_rehearsal;
        let record = match self.base.core() {
            Ok(core) => unmasked_record(&core)?,
            Err(_) => self.unsealer.unmask(seal_record(store).await?).await?,
        };
        attempt.last_share_at = self.base.ports.clock.monotonic();
        let root_key = attempt.shares.submit(&record, share).map_err(|error| {
            let mut error = from_seal(error);
            error.message = format!(
                "{}; this node needs the shares that were valid at {}, because no later rekey has \
                 reached it",
                error.message, preview.shares_valid_at
            );
            error
        })?;
        let mut status = self.render(&Ok(preview.clone()), &record, &attempt);
        if let Some(root_key) = root_key {
            self.unsealer.shares_used(&record);
            attempt.survey = None;
            status.epoch = Some(self.promote(store, &preview.plan, root_key).await?);
            self.publish();
            (status.complete, status.progress) = (true, status.threshold);
            status.rehearsal = Some(is_rehearsal);
        }
        Ok(status)
    }

    /// Runs the plan, and waits until the new cluster serves. Returns its epoch.
    async fn promote(&self, store: &MemberStore, plan: &Plan, key: RootKey) -> Result<u64, Error> {
        let term = store.promotion.promote(self, plan).await.map_err(from_promotion)?;
        let unseals = self.unsealer.offer_root_key(key).await;
        let serving = async {
            loop {
                if let Some(raft) = self.raft().filter(|raft| raft.status().term > term)
                    && raft.read_barrier().await.is_ok()
                    && (self.base.phase().is_unsealed() || !unseals)
                {
                    return raft.status().epoch;
                }
                self.base.ports.clock.sleep(INTERVAL).await;
            }
        };
        self.base.ports.within(SERVICE_WAIT_MAX, serving).await.map_err(|_| {
            let message = "the survivors are promoted, but do not serve yet; see their logs";
            Error::new(ErrorCode::OutcomeUnknown, message)
        })
    }

    async fn status(
        &self,
        store: &Arc<MemberStore>,
        attempt: &mut Attempt,
        region: &str,
    ) -> Result<Promotion, Error> {
        let plan = match self.plan(store, attempt).await {
            Ok(preview) => Ok(preview.in_region(region)?),
            refused => refused,
        };
        Ok(self.render(&plan, &seal_record(store).await?, attempt))
    }

    /// The region of the voters: the requested one, that of the earlier shares, or this node's.
    fn region(&self, requested: Option<String>, attempt: &Attempt) -> String {
        let has_shares = attempt.shares.progress().given > 0;
        let default = if has_shares { &attempt.region } else { &self.topology.own().region };
        requested.filter(|region| !region.is_empty()).unwrap_or_else(|| default.clone())
    }

    /// Surveys the members, unless that has only just been done. A refusal discards the shares.
    async fn plan(&self, store: &MemberStore, attempt: &mut Attempt) -> Result<Preview, String> {
        let clock = &self.base.ports.clock;
        if let Some((at, plan)) = &attempt.survey
            && clock.monotonic() < *at + SURVEY_AGE_MAX
        {
            return plan.clone();
        }
        let plan = match store.promotion.survey(self).await {
            Ok(plan) => Ok(self.preview(store, plan).await),
            Err(error) => {
                attempt.shares.reset();
                Err(self.explain(error).await)
            }
        };
        attempt.survey = Some((clock.monotonic(), plan.clone()));
        plan
    }

    /// A node that is out of sync explains a working quorum as its status does.
    async fn explain(&self, refusal: PromotionError) -> String {
        if matches!(refusal, PromotionError::QuorumResponds | PromotionError::LeaderHeard(_))
            && let Some(diagnosis) = self.health.diagnose().await.filter(|it| !it.lacks_quorum())
        {
            return diagnosis.to_string();
        }
        refusal.to_string()
    }

    /// The response. It names no member while the cluster has a quorum.
    fn render(
        &self,
        plan: &Result<Preview, String>,
        record: &SealRecord,
        attempt: &Attempt,
    ) -> Promotion {
        let mut status = Promotion {
            reason: plan.as_ref().err().cloned().unwrap_or_default(),
            threshold: share_recipient(record).map_or(1, |recipient| recipient.threshold),
            progress: attempt.shares.progress().given,
            rehearsal: Some(attempt.is_rehearsal && attempt.shares.progress().given > 0),
            ..Promotion::default()
        };
        if let Ok(preview) = plan {
            preview.describe(&mut status, self.base.ports.clock.wall_ms());
        }
        status
    }
}

/// The request's share, or `None` for a reset, its region, and whether it is for a rehearsal.
fn parse_body(body: &[u8]) -> Result<(Option<Share>, Option<String>, bool), Error> {
    let body: &[u8] = if body.is_empty() { b"{}" } else { body };
    let PromoteRequest { key, reset, region, rehearsal } =
        serde_json::from_slice(body).map_err(|e| Error::from_json(&e))?;
    let is_rehearsal = rehearsal == Some(Boolean(true));
    match (key.as_deref().unwrap_or_default().trim(), reset == Some(Boolean(true))) {
        ("", true) => Ok((None, region, is_rehearsal)),
        ("", false) | (_, true) => Err(Error::invalid("specify either 'key' or 'reset'")),
        (text, false) => match hex::decode(text).or_else(|_| BASE64.decode(text)) {
            Ok(bytes) => Ok((Some(bytes.into()), region, is_rehearsal)),
            Err(_) => Err(Error::invalid("'key' must be a valid hex or base64 string")),
        },
    }
}

pub(crate) async fn seal_record(store: &Arc<MemberStore>) -> Result<SealRecord, Error> {
    let (_, parts) = store.raft_arguments();
    let found = tokio::task::spawn_blocking(move || stored_state::seal_record(&parts)).await;
    found.map_err(internal)?.map_err(internal)?.ok_or_else(|| {
        Error::invalid("this node never received the cluster's state; use another node")
    })
}

fn from_promotion(error: PromotionError) -> Error {
    match error {
        PromotionError::Unknown(_) => Error::new(ErrorCode::OutcomeUnknown, error.to_string()),
        PromotionError::Storage(_) => internal(error),
        // Not retryable: the shares are used up.
        _ => Error::invalid(error.to_string()),
    }
}

const PATH: &str = PROMOTE.pattern;
const SHARE_AGE_MAX: Duration = Duration::from_secs(30 * 60);
/// Lets a script submit all its shares on one survey.
const SURVEY_AGE_MAX: Duration = Duration::from_millis(500);
const SERVICE_WAIT_MAX: Duration = Duration::from_secs(40);
