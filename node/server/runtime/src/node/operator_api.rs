//! Implements the traits through which the core's `sys/` routes call the [`Node`].

use conclave_core::key_ceremonies::{
    KeyCeremonies, RekeyPlan, RekeyProgress, RekeyStep, RootProgress, RootStep, ShareSet,
};
use conclave_core::{Diagnostics, Error, MemberList, Operator};
use conclave_seal::Share;
use futures::future::BoxFuture;
use serde_json::{Map, Value, json};

use super::Node;

impl Operator for Node {
    fn emulates_vault(&self) -> bool {
        self.base.config.emulate_vault
    }

    fn node_name(&self) -> &str {
        self.base.node_name()
    }

    fn seal(&self) -> BoxFuture<'_, Result<(), Error>> {
        let unsealer = self.unsealer.clone();
        self.detached(async move { unsealer.seal_on_request().await })
    }

    fn step_down(&self) -> BoxFuture<'_, Result<(), Error>> {
        let membership = self.membership.clone();
        self.detached(async move { membership.step_down().await })
    }

    fn members(&self) -> BoxFuture<'_, Result<MemberList, Error>> {
        Box::pin(self.membership.list())
    }

    fn api_addr(&self) -> String {
        self.membership.default_api_addr()
    }

    fn remove_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        let membership = self.membership.clone();
        self.detached(async move { membership.remove(server_id).await })
    }

    fn promote_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.membership.promote(server_id))
    }

    fn demote_member(&self, server_id: String) -> BoxFuture<'_, Result<(), Error>> {
        let membership = self.membership.clone();
        self.detached(async move { membership.demote(server_id).await })
    }

    fn autopilot_state(&self) -> BoxFuture<'_, Result<Value, Error>> {
        Box::pin(async { Ok(json!(self.promoter.add_to_state(self.autopilot.state().await?))) })
    }

    fn switch_region(
        &self,
        region: Option<String>,
        force: bool,
    ) -> BoxFuture<'_, Result<(), Error>> {
        match region {
            Some(region) => Box::pin(self.autopilot.start_switchover(region, force)),
            None => Box::pin(self.autopilot.cancel_switchover()),
        }
    }

    fn switchover_warnings(&self) -> Vec<String> {
        let unchecked = |error| vec![format!("the new voters were not checked: {error}")];
        self.autopilot.switchover_warnings().unwrap_or_else(unchecked)
    }

    fn prefer_region(&self, region: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.autopilot.prefer_region(region))
    }

    fn forget_lost_member(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.promoter.forget(name))
    }

    fn yield_to_rival(&self, name: String) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(self.promoter.yield_to(name))
    }

    fn rotate_api_ca(&self, domains: Vec<String>) -> BoxFuture<'_, Result<Value, Error>> {
        Box::pin(self.certificates.rotate_ca(domains))
    }

    fn replace_api_ca(
        &self,
        step: conclave_core::internal::CaStep,
    ) -> BoxFuture<'_, Result<Value, Error>> {
        Box::pin(async { Ok(json!(self.certificates.replace_ca(step).await?)) })
    }

    fn backup_statuses(&self) -> Result<Map<String, Value>, Error> {
        let mut statuses = self.schedules.statuses()?;
        self.settings.mark_idle_schedules(&mut statuses);
        Ok(statuses)
    }

    fn recoverability(&self) -> Option<&dyn std::any::Any> {
        Some(&self.proofs)
    }

    fn feature_level(&self) -> u32 {
        self.membership.feature_level()
    }

    fn flush_history(&self) -> BoxFuture<'_, Option<Vec<String>>> {
        Box::pin(async { Some(self.history.flush_members().await) })
    }

    fn problem_host(&self) -> Option<&dyn std::any::Any> {
        Some(&self.problem_host)
    }

    fn metrics(&self) -> String {
        self.scrape_metrics()
    }

    fn diagnostics(&self) -> Option<&dyn Diagnostics> {
        Some(self)
    }
}

impl KeyCeremonies for Node {
    fn are_open(&self) -> bool {
        self.ceremonies.are_open()
    }

    fn split(&self, secret: &[u8], shares: u8, threshold: u8) -> Result<Vec<Share>, Error> {
        self.ceremonies.split(secret, shares, threshold)
    }

    fn combine(&self, shares: &[Share]) -> Result<Share, Error> {
        self.ceremonies.combine(shares)
    }

    fn root_step(&self, step: RootStep) -> Result<RootProgress, Error> {
        self.ceremonies.root_step(step)
    }

    fn rekey_step(
        &self,
        set: ShareSet,
        step: RekeyStep,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        self.ceremonies.rekey_step(set, step)
    }

    fn create_recovery_shares(
        &self,
        plan: RekeyPlan,
    ) -> BoxFuture<'_, Result<RekeyProgress, Error>> {
        self.ceremonies.create_recovery_shares(plan)
    }

    fn rotate_root_key(&self) -> BoxFuture<'_, Result<(), Error>> {
        self.ceremonies.rotate_root_key()
    }
}
