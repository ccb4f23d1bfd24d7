//! From a permitted call to whoever answers it.

use conclave_barrier::Transaction;
use conclave_barrier::ledger::LedgerError;

use super::settle::Sequel;
use crate::call::{Call, Progress};
use crate::host::MountHost;
use crate::mounts::Target;
use crate::routes::{Anybody, Ask};
use crate::{Core, Error, Request, Response, control_group, errors, leases, login};

impl Core {
    /// Runs the engine or the core's own route. The call's permit is the only way in.
    pub(super) async fn dispatch(
        &self,
        target: &Target,
        call: &Call<'_>,
        tx: &mut Transaction,
        progress: &Progress,
        sequel: &mut Sequel,
    ) -> Result<Response, Error> {
        if let Some(factors) = call.permit.awaited() {
            return Box::pin(control_group::hold(self, call, factors, tx)).await;
        }
        call.permit.may_run()?;
        check_kv_mount(call.request, target)?;
        match target {
            Target::System { serves: false, .. } => Err(errors::unsupported_operation()),
            Target::System { route, path, .. } => {
                if route.acts_outside() {
                    progress.begin();
                }
                let request = call.of_core(path);
                let caller = call.permit.caller.as_ref();
                let anybody =
                    Anybody { core: self, call, caller, request: &request, tx: &mut *tx, route };
                if let Some(answer) = route.serve_anybody(anybody) {
                    return answer.await;
                }
                let mut ask = Ask::new(self, call, route, &request, tx)?;
                let response = route.serve(&mut ask).await?;
                sequel.released = ask.released;
                Ok(response)
            }
            // A follower gets here with a GET to a mount that it had not loaded yet. What the handler
            // does on other systems, such as exchanging a one-time code, would repeat on the leader.
            Target::Mount { engine, .. }
                if !engine.is_storage_only()
                    && target.writes_rows(call.request.operation)
                    && self.barrier.ledger().follows() =>
            {
                Err(errors::from_ledger(LedgerError::NotLeader))
            }
            Target::Mount { engine, mount, view, path, .. } => {
                let request = call.of_engine(path, view);
                let mut host = MountHost::new(self, tx, mount, call.now_ms);
                host.is_read = sequel.is_read;
                let cx = host.context(&request).with_headers(&call.request.headers);
                let mut answer = engine.serve(cx).await;
                let (details, issue) = (host.login, host.issue);
                sequel.effect = host.effect.filter(|_| answer.is_ok());
                sequel.commits_error = host.commits_on_error && answer.is_err();
                let keeps_writes = answer.is_ok() || sequel.commits_error;
                sequel.has_written = host.wants_write
                    || (keeps_writes && !tx.is_empty() && !engine.is_storage_only());
                let lease = answer.as_mut().ok().and_then(|answer| answer.lease.take());
                let name = engine.login_name(&request);
                let answer =
                    login::conclude(self, answer, details, name.as_deref(), mount, call, tx).await;
                match (answer, lease) {
                    (Ok(mut answer), Some(lease)) => {
                        let place = (&**mount, path.as_str());
                        let lent = leases::lend(self, *lease, place, call, tx, &mut answer)?;
                        sequel.lent.insert(lent).issue = issue;
                        Ok(answer)
                    }
                    (answer, _) => answer,
                }
            }
        }
    }
}

/// Refuses a path that was made for a KV mount of version 2 and leads elsewhere. It comes behind the permit: who
/// may not go there does not learn what is mounted.
fn check_kv_mount(request: &Request, target: &Target) -> Result<(), Error> {
    if request.kv_mount.is_empty() {
        return Ok(());
    }
    if let Target::Mount { mount, path, .. } = target
        && mount.kind == "kv"
        && mount.options.get("version").is_some_and(|version| version == "2")
        && request.path.strip_prefix(request.kv_mount.as_str()) == Some(path.as_str())
    {
        return Ok(());
    }
    Err(Error::invalid("this is not a KV version 2 mount; use Logical/Call with the full path"))
}
