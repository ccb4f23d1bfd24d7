//! A fake of the node around a core: its operator actions and key ceremonies.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_kernel::Error;
use conclave_kernel::key_ceremonies::{
    KeyCeremonies, RekeyPlan, RekeyProgress, RekeyStep, RootProgress, RootStep, Share, ShareSet,
};
use conclave_kernel::operator::{Member, MemberList, Operator};
use futures::future::{BoxFuture, pending, ready};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

/// The leader of a two-node cluster. It records actions instead of performing them.
#[derive(Default)]
pub struct FakeNode {
    /// The actions requested so far, such as `seal` or `remove node-2`.
    pub actions: Mutex<Vec<String>>,
    /// Whether actions never return.
    pub hang: AtomicBool,
    /// Whether only the leader reports its health.
    pub is_split: AtomicBool,
    /// Whether key ceremonies may be started without a token.
    pub open: AtomicBool,
    /// The `emulate_vault` setting.
    pub emulate_vault: AtomicBool,
    /// Overrides the cluster's API address.
    pub api_addr: Mutex<Option<String>>,
    /// The status of each backup schedule.
    pub backups: Mutex<Map<String, Value>>,
    pub(super) feature_level: Mutex<Option<u32>>,
    /// The pad of the root token attempt, and the number of shares submitted.
    root: Mutex<Option<(Zeroizing<String>, u8)>>,
    rekey: Mutex<Option<RekeyPlan>>,
}

impl FakeNode {
    fn record(&self, action: String) -> BoxFuture<'_, Result<(), Error>> {
        self.actions.lock().unwrap().push(action);
        if self.hang.load(Ordering::Relaxed) {
            Box::pin(pending())
        } else {
            Box::pin(ready(Ok(())))
        }
    }
}

impl Operator for FakeNode {
    fn feature_level(&self) -> u32 {
        self.feature_level.lock().unwrap().unwrap_or(crate::FEATURE_LEVEL)
    }

    fn emulates_vault(&self) -> bool {
        self.emulate_vault.load(Ordering::Relaxed)
    }

    fn seal(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.record("seal".into())
    }

    fn step_down(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.record("step-down".into())
    }

    fn members(&self) -> BoxFuture<'_, Result<MemberList, Error>> {
        let member = |node_id: u64| Member {
            node_id,
            name: format!("node-{node_id}"),
            cluster_addr: format!("127.0.0.{node_id}:8201"),
            api_addr: format!("https://127.0.0.{node_id}:8200"),
            leader: node_id == 1,
            voter: true,
            health: (node_id == 1 && self.is_split.load(Ordering::Relaxed)).then(|| {
                crate::MemberHealth {
                    sealed: false,
                    applied_index: 9,
                    state_hash: Vec::new(),
                    unfit: false,
                }
            }),
        };
        Box::pin(ready(Ok(MemberList { members: vec![member(1), member(2)], index: 9, epoch: 1 })))
    }

    fn node_name(&self) -> &'static str {
        "n1"
    }

    fn api_addr(&self) -> String {
        self.api_addr.lock().unwrap().clone().unwrap_or_else(|| "https://127.0.0.1:8200".into())
    }

    fn remove_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        self.record(format!("remove {server_id}"))
    }

    fn promote_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        self.record(format!("promote {server_id}"))
    }

    fn demote_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        self.record(format!("demote {server_id}"))
    }

    fn backup_statuses(&self) -> Result<Map<String, Value>, Error> {
        Ok(self.backups.lock().unwrap().clone())
    }

    fn metrics(&self) -> String {
        "raft_term 1\n".into()
    }
}

/// Root token generation accepts any share of 33 bytes, and needs three. A rekey needs one.
impl KeyCeremonies for FakeNode {
    fn are_open(&self) -> bool {
        self.open.load(Ordering::Relaxed)
    }

    /// Each share is the secret followed by its index.
    fn split(&self, secret: &[u8], shares: u8, _: u8) -> Result<Vec<Share>, Error> {
        Ok((0..shares).map(|number| Zeroizing::new([secret, &[number]].concat())).collect())
    }

    fn combine(&self, shares: &[Share]) -> Result<Share, Error> {
        Ok(Zeroizing::new(shares[0][..shares[0].len() - 1].to_vec()))
    }

    fn root_step(&self, step: RootStep) -> Result<RootProgress, Error> {
        let mut root = self.root.lock().unwrap();
        match step {
            RootStep::Look => {}
            RootStep::Start { otp } => *root = Some((otp, 0)),
            RootStep::Cancel { .. } => *root = None,
            RootStep::End { nonce } => {
                assert_eq!(nonce, NONCE);
                *root = None;
            }
            RootStep::Give { nonce, share } => {
                let Some((otp, given)) = root.as_mut().filter(|_| nonce == NONCE) else {
                    return Err(Error::invalid("incorrect nonce supplied"));
                };
                if share.len() != 33 {
                    return Err(Error::invalid("this is not a share"));
                }
                *given += 1;
                let granted = (*given == 3).then(|| otp.clone());
                *given %= 3;
                let (nonce, given) = (NONCE.into(), *given);
                return Ok(RootProgress { nonce, given, required: 3, granted });
            }
        }
        let (nonce, given) = root.as_ref().map_or(("", 0), |(_, given)| (NONCE, *given));
        Ok(RootProgress { nonce: nonce.into(), given, required: 3, granted: None })
    }

    fn rotate_root_key(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.record("rotate-root".into())
    }

    fn rekey_step(
        &self,
        set: ShareSet,
        step: RekeyStep,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        let mut plan = self.rekey.lock().unwrap();
        let started =
            RekeyProgress { nonce: NONCE.into(), required: 3, ..RekeyProgress::default() };
        let progress = match step {
            RekeyStep::Look if plan.is_none() => {
                RekeyProgress { required: 3, ..RekeyProgress::default() }
            }
            RekeyStep::Look => RekeyProgress { plan: plan.unwrap(), ..started },
            RekeyStep::Start(_) if set == ShareSet::Recovery => {
                return Box::pin(ready(Err(Error::invalid("no recovery shares"))));
            }
            RekeyStep::Start(new) => RekeyProgress { plan: *plan.insert(new), ..started },
            RekeyStep::Cancel { .. } => {
                *plan = None;
                RekeyProgress::default()
            }
            RekeyStep::Give { .. } => {
                let new_shares =
                    vec![Zeroizing::new(vec![0xab; 33]), Zeroizing::new(vec![0xcd; 33])];
                let plan = plan.take().unwrap();
                let verification_nonce = if plan.verify { "second".into() } else { String::new() };
                let replaced = !plan.verify;
                RekeyProgress { plan, new_shares, verification_nonce, replaced, ..started }
            }
            RekeyStep::RestartVerification => {
                RekeyProgress { verification_nonce: "third".into(), ..started }
            }
            RekeyStep::Verify { nonce, .. } => RekeyProgress {
                replaced: nonce == "third",
                verified: 1,
                verification_nonce: nonce,
                ..started
            },
        };
        Box::pin(ready(Ok(progress)))
    }
}

/// The nonce of every ceremony.
pub const NONCE: &str = "0b1c2d3e-nonce";
