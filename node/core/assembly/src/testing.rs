//! A whole core on an in-memory ledger.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::Barrier;
use conclave_kernel::audit_devices::NoAuditPlaces;
use conclave_kernel::kernel::CoreParts;
use conclave_kernel::key_ceremonies::{
    KeyCeremonies, RekeyPlan, RekeyProgress, RekeyStep, RootProgress, RootStep, Share, ShareSet,
};
use conclave_kernel::mounts::EngineRegistry;
use conclave_kernel::operator::{Member, MemberList, Operator};
use conclave_kernel::policy_store::{self, PolicyRecord};
use conclave_kernel::request::{Idempotency, PassCodes, ReadLevel, RequestNumber};
use conclave_kernel::testing::{MemoryLedger, World, finish, new_barrier};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Operation, Request, Response, Settings, Token};
use conclave_mount::testing::Counted;
use conclave_policy::Policy;
use conclave_ports::Ports;
use futures::future::{BoxFuture, pending, ready};
use serde_json::Value;
use zeroize::Zeroizing;

use crate::core::Core;

/// A node that notes what it was asked for.
#[derive(Default)]
pub(crate) struct Node {
    pub(crate) asked: Mutex<Vec<String>>,
    pub(crate) hang: AtomicBool,
    /// Whether anybody may begin key ceremonies.
    pub(crate) open: AtomicBool,
    /// Replaces the address of the cluster.
    pub(crate) api_addr: Mutex<Option<String>>,
    /// Replaces the feature level of the cluster.
    pub(crate) feature_level: Mutex<Option<u32>>,
    root: Mutex<Option<(Zeroizing<String>, u8)>>,
    rekey: Mutex<Option<RekeyPlan>>,
}

impl Node {
    fn note(&self, what: String) -> BoxFuture<'_, Result<(), Error>> {
        self.asked.lock().unwrap().push(what);
        if self.hang.load(Ordering::Relaxed) {
            Box::pin(pending())
        } else {
            Box::pin(ready(Ok(())))
        }
    }
}

impl Operator for Node {
    fn feature_level(&self) -> u32 {
        self.feature_level.lock().unwrap().unwrap_or(crate::FEATURE_LEVEL)
    }

    fn seal(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.note("seal".into())
    }

    fn step_down(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.note("step-down".into())
    }

    fn members(&self) -> BoxFuture<'_, Result<MemberList, Error>> {
        let member = |node_id: u64| Member {
            node_id,
            name: format!("node-{node_id}"),
            cluster_addr: format!("127.0.0.{node_id}:8201"),
            api_addr: format!("https://127.0.0.{node_id}:8200"),
            leader: node_id == 1,
            voter: true,
            health: None,
        };
        Box::pin(ready(Ok(MemberList { members: vec![member(1), member(2)], index: 9, epoch: 1 })))
    }

    fn api_addr(&self) -> String {
        self.api_addr.lock().unwrap().clone().unwrap_or_else(|| "https://127.0.0.1:8200".into())
    }

    fn remove_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        self.note(format!("remove {server_id}"))
    }

    fn promote_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        self.note(format!("promote {server_id}"))
    }

    fn demote_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        self.note(format!("demote {server_id}"))
    }

    fn metrics(&self) -> String {
        "raft_term 1\n".into()
    }
}

/// What holders of shares would say: the share `[n; 33]` is right, three are needed.
impl KeyCeremonies for Node {
    fn are_open(&self) -> bool {
        self.open.load(Ordering::Relaxed)
    }

    /// Each share is the secret and a number.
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
        self.note("rotate-root".into())
    }

    fn rekey_step(
        &self,
        set: ShareSet,
        step: RekeyStep,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        let mut plan = self.rekey.lock().unwrap();
        let begun = RekeyProgress { nonce: NONCE.into(), required: 3, ..RekeyProgress::default() };
        let progress = match step {
            RekeyStep::Look if plan.is_none() => {
                RekeyProgress { required: 3, ..RekeyProgress::default() }
            }
            RekeyStep::Look => RekeyProgress { plan: plan.unwrap(), ..begun },
            RekeyStep::Start(_) if set == ShareSet::Recovery => {
                return Box::pin(ready(Err(Error::invalid("no recovery shares"))));
            }
            RekeyStep::Start(new) => RekeyProgress { plan: *plan.insert(new), ..begun },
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
                RekeyProgress { plan, new_shares, verification_nonce, replaced, ..begun }
            }
            RekeyStep::RestartVerification => {
                RekeyProgress { verification_nonce: "third".into(), ..begun }
            }
            RekeyStep::Verify { nonce, .. } => RekeyProgress {
                replaced: nonce == "third",
                verified: 1,
                verification_nonce: nonce,
                ..begun
            },
        };
        Box::pin(ready(Ok(progress)))
    }
}

pub(crate) const NONCE: &str = "0b1c2d3e-nonce";

/// A core on a ledger of its own, with a root token.
pub(crate) struct Bench {
    pub(crate) core: Arc<Core>,
    methods: Vec<Arc<dyn conclave_mount::Engine>>,
    pub(crate) barrier: Arc<Barrier>,
    pub(crate) ledger: Arc<MemoryLedger>,
    pub(crate) world: Arc<World>,
    pub(crate) node: Arc<Node>,
    pub(crate) ports: Ports,
    /// Of all cores on this ledger.
    pub(crate) workers: Arc<Counted>,
    pub(crate) root_token: String,
    /// For the cores that are opened from now on.
    pub(crate) settings: Settings,
}

impl Bench {
    pub(crate) fn new() -> Self {
        let ledger = Arc::new(MemoryLedger::new());
        let world = Arc::new(World::following(&ledger));
        let ports = world.ports();
        let new = new_barrier(&ledger, &ports);
        let secrets = vec![("ca".to_owned(), zeroize::Zeroizing::new(b"ca key".to_vec()))];
        let made = finish(Core::initialise(new, &ports, secrets));
        let (barrier, text) = made.unwrap_or_else(|error| panic!("{error}"));
        let root_token = text.to_string();
        // So that no test's first write needs an entry for the count of messages as well.
        finish(barrier.maintain()).unwrap();
        let node = Arc::new(Node::default());
        let workers = Arc::new(Counted::default());
        let engine = Arc::new(conclave_engines::Kv::new());
        let core = open_core(&barrier, &node, &ports, &workers, vec![engine], Settings::default());
        let bench = Self {
            core,
            methods: Vec::new(),
            barrier,
            ledger,
            world,
            node,
            ports,
            workers,
            root_token,
            settings: Settings::default(),
        };
        let kv = serde_json::json!({ "type": "kv", "options": { "version": "2" } });
        bench.call(Operation::Write, "sys/mounts/secret", &kv).unwrap();
        bench
    }

    /// A second core on the same ledger: what another node would be, with turns of its own.
    pub(crate) fn rival(&self) -> Arc<Core> {
        self.core_with(Arc::new(conclave_engines::Kv::new()))
    }

    /// A core on the same ledger with this engine in place of KV.
    pub(crate) fn core_with(&self, engine: Arc<dyn conclave_mount::Engine>) -> Arc<Core> {
        let engines = self.methods.iter().cloned().chain([engine]).collect();
        let settings = self.settings.clone();
        open_core(&self.barrier, &self.node, &self.ports, &self.workers, engines, settings)
    }

    /// The same, whose cores all have this auth method: each use of a token asks the one that gave it.
    pub(crate) fn with_method(mut self, method: Arc<dyn conclave_mount::Engine>) -> Self {
        self.methods.push(method);
        let kv = self
            .core
            .kernel()
            .engines
            .get(conclave_mount::Class::Secret, "kv")
            .expect("every core here has one");
        Self { core: self.core_with(kv.clone()), ..self }
    }

    /// The same after a restart with these settings.
    pub(crate) fn with_settings(self, settings: Settings) -> Self {
        let bench = Self { settings, ..self };
        let kv = bench
            .core
            .kernel()
            .engines
            .get(conclave_mount::Class::Secret, "kv")
            .expect("every core here has one");
        Self { core: bench.core_with(kv.clone()), ..bench }
    }

    /// Writes a policy as version 0.1.0 stored it. `namespace` is a path with its slash, or empty.
    pub(crate) fn write_old_policy(&self, namespace: &str, name: &str, text: &str) {
        let record = PolicyRecord { text: text.into(), ..PolicyRecord::default() };
        let parsed = Policy::parse(name, text).unwrap();
        let write = update(&self.barrier, |tx, _| {
            if let Some(namespace) = self.core.kernel().namespaces.at(tx)?.get(namespace) {
                self.core.kernel().enter(tx, namespace.id()?)?;
            }
            policy_store::put(tx, name, record.clone(), &parsed)
        });
        finish(write).unwrap();
    }

    pub(crate) fn request(&self, operation: Operation, path: &str, body: &[u8]) -> Request {
        Request {
            id: "test".into(),
            operation,
            path: path.into(),
            namespace: String::new(),
            token: Some(Token::new(self.root_token.clone())),
            body: Bytes::copy_from_slice(body),
            query: BTreeMap::new(),
            client: None,
            headers: BTreeMap::new(),
            forwarded_from: String::new(),
            idempotency: None,
            read_level: ReadLevel::Linearizable,
            wrap: None,
            codes: PassCodes::default(),
            kv_mount: String::new(),
            time_limit: Duration::from_secs(90),
        }
    }

    pub(crate) fn send(&self, request: &Request) -> Result<Response, Error> {
        finish(self.core.handle(request))
    }

    pub(crate) fn call(
        &self,
        operation: Operation,
        path: &str,
        body: &Value,
    ) -> Result<Value, Error> {
        let response = self.send(&self.request(operation, path, body.to_string().as_bytes()))?;
        Ok(response.data.map_or(Value::Null, |data| serde_json::from_slice(&data).unwrap()))
    }

    pub(crate) fn write(&self, path: &str, body: &Value) -> Result<Value, Error> {
        self.call(Operation::Write, path, body)
    }

    pub(crate) fn read(&self, path: &str) -> Result<Value, Error> {
        let response = self.send(&self.request(Operation::Read, path, b""))?;
        Ok(serde_json::from_slice(&response.data.unwrap()).unwrap())
    }

    /// A request that carries an id.
    pub(crate) fn tagged(
        &self,
        operation: Operation,
        path: &str,
        body: &Value,
        session: &Bytes,
        sequence: u64,
    ) -> Request {
        let mut request = self.request(operation, path, body.to_string().as_bytes());
        let session = session.clone();
        let number = RequestNumber { session, sequence, low_water: 0 };
        request.idempotency = Some(Idempotency::Numbered(number));
        request
    }

    /// Time passes, here and in the cluster.
    pub(crate) fn wait(&self, ms: u64) {
        self.ledger.now_ms.fetch_add(ms, Ordering::Relaxed);
        self.world.monotonic_ms.fetch_add(ms, Ordering::Relaxed);
    }

    pub(crate) fn open_session(&self) -> Bytes {
        let opened = self.write("sys/sessions/open", &serde_json::json!({})).unwrap();
        hex::decode(opened["session"].as_str().unwrap()).unwrap().into()
    }
}

fn open_core(
    barrier: &Arc<Barrier>,
    node: &Arc<Node>,
    ports: &Ports,
    workers: &Arc<Counted>,
    mut engines: Vec<Arc<dyn conclave_mount::Engine>>,
    settings: Settings,
) -> Arc<Core> {
    engines.push(Arc::new(conclave_engines::Cubbyhole::new()));
    let parts = CoreParts {
        barrier: barrier.clone(),
        engines: EngineRegistry::new(engines),
        operator: node.clone(),
        audit_places: Arc::new(NoAuditPlaces),
        ports: ports.clone(),
        workers: workers.clone(),
    };
    Arc::new(Core::open_with(parts, settings).unwrap_or_else(|error| panic!("{error}")))
}

pub(crate) fn code<T>(answer: Result<T, Error>) -> ErrorCode {
    match answer {
        Ok(_) => panic!("this must be refused"),
        Err(error) => error.code,
    }
}
