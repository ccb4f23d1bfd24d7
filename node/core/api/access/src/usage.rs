//! Counts the tokens, leases, entities and secrets of a cluster for its metrics.

use std::collections::BTreeMap;

use conclave_barrier::NamespaceId;
use conclave_budget::Charge;
use conclave_kernel::identity::{AliasRecord, ENTITIES, ENTITY_ALIASES};
use conclave_kernel::leases::LeaseCountQuotas;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::tokens::TokenRecord;
use conclave_kernel::usage::{self, Labels};
use conclave_kernel::{Error, Kernel, Operation, errors, policy_store, rows, transaction};

use crate::directory::is_live;
use crate::reader::{Keys, Reader, Records};

/// The values of the usage gauges.
pub struct Usage {
    gauges: BTreeMap<&'static str, BTreeMap<Labels, u64>>,
    series_max: usize,
}

impl Usage {
    /// Counts the tokens, leases, entities and secrets of all namespaces, as a rate-limited
    /// background scan. A gauge gets `series_max` label sets; further ones are added up under
    /// `other`, so that totals stay right.
    ///
    /// # Errors
    /// The tokens, leases or namespaces cannot be read.
    pub async fn count(kernel: &Kernel, series_max: usize) -> Result<Self, Error> {
        let (tx, now_ms) = transaction::begin(&kernel.barrier).await?;
        let reader = &mut Reader::new(kernel, tx, now_ms, Charge::for_report());
        (reader.follows_writes, reader.is_background) = (true, true);
        let mut usage = Self { gauges: BTreeMap::new(), series_max };
        usage.count_leases(reader).await?;
        usage.count_tokens(reader).await?;
        let namespaces = kernel.namespaces.at(&mut reader.tx)?;
        let mut skipped =
            u64::from(usage.count_namespace(reader, NamespaceId::ROOT, "").await.is_err());
        for namespace in namespaces.all() {
            // A sealed namespace must not hide the counts of the others.
            let counted = usage.count_namespace(reader, namespace.id()?, &namespace.path).await;
            skipped += u64::from(counted.is_err());
        }
        usage.add(kernel, "conclave_usage_skipped_namespaces", &[], skipped);
        Ok(usage)
    }

    /// Returns the name, labels and value of each series.
    pub fn into_series(self) -> impl Iterator<Item = (&'static str, Labels, u64)> {
        self.gauges.into_iter().flat_map(|(name, series)| {
            series.into_iter().map(move |(labels, value)| (name, labels, value))
        })
    }

    fn add(
        &mut self,
        kernel: &Kernel,
        name: &'static str,
        labels: &[(&'static str, &str)],
        count: u64,
    ) {
        let (series, mut labels) =
            (self.gauges.entry(name).or_default(), usage::labels(kernel, labels));
        if series.len() >= self.series_max && !series.contains_key(&labels) {
            usage::overflow(&mut labels);
        }
        let value = series.entry(labels).or_default();
        *value = value.saturating_add(count);
    }

    async fn count_leases(&mut self, reader: &mut Reader<'_>) -> Result<(), Error> {
        let kernel = reader.kernel;
        let leases = reader.tx.count(&rows::leases(), false).map_err(errors::from_barrier)?;
        self.add(kernel, "conclave_leases", &[], leases);
        // Without the names of the quotas, these gauges would be meaningless sums.
        if kernel.emulates_vault() {
            for quota in LeaseCountQuotas::load(&mut reader.tx)?.quotas {
                reader.step().await?;
                let (name, used) =
                    ([("name", quota.name.as_str())], quota.count(kernel, &mut reader.tx, false)?);
                self.add(kernel, "conclave_lease_quota_used", &name, used);
                self.add(kernel, "conclave_lease_quota_max", &name, quota.leases_max);
            }
        }
        Ok(())
    }

    async fn count_tokens(&mut self, reader: &mut Reader<'_>) -> Result<(), Error> {
        let (kernel, mut records) = (reader.kernel, Records::of(rows::tokens()));
        let namespaces = kernel.namespaces.at(&mut reader.tx)?;
        self.add(kernel, "conclave_tokens", &[("namespace", "")], 0);
        while let Some(token) = records.next::<TokenRecord>(reader).await? {
            let id = token.namespace()?;
            let path = if id == NamespaceId::ROOT { Some("") } else { namespaces.path_of(id) };
            let (Some(path), true) = (path, is_live(reader, &token)?) else { continue };
            let mounts = kernel.in_namespace(&mut reader.tx, id, |tx| kernel.mounts.at(tx)).ok();
            let mount = mounts.as_ref().and_then(|table| table.find(&token.path));
            let method = match token.mount_path_bytes {
                0 => "token",
                _ => mount.map_or("unknown", |mount| mount.type_name()),
            };
            let (namespace, ttl) = (("namespace", path), usage::ttl_label(token.ttl_ms));
            self.add(kernel, "conclave_tokens", &[namespace], 1);
            self.add(kernel, "conclave_tokens_expiring", &[], u64::from(token.expires_ms > 0));
            self.add(kernel, "conclave_tokens_by_auth", &[namespace, ("auth_method", method)], 1);
            self.add(kernel, "conclave_tokens_by_ttl", &[namespace, ("creation_ttl", ttl)], 1);
            for policy in token.policies.iter().filter(|_| kernel.emulates_vault()) {
                self.add(kernel, "conclave_tokens_by_policy", &[namespace, ("policy", policy)], 1);
            }
        }
        Ok(())
    }

    async fn count_namespace(
        &mut self,
        reader: &mut Reader<'_>,
        id: NamespaceId,
        path: &str,
    ) -> Result<(), Error> {
        reader.move_to(id).await?;
        let (kernel, namespace) = (reader.kernel, ("namespace", path));
        let entities =
            reader.tx.count(&ENTITIES.directory(), false).map_err(errors::from_barrier)?;
        self.add(kernel, "conclave_entities", &[namespace], entities);
        let mounts = kernel.mounts.at(&mut reader.tx)?;
        // Each series exists from the start, as in Vault.
        for (kind, local) in
            ["auth", "logical"].into_iter().flat_map(|it| [(it, false), (it, true)])
        {
            let is_counted = |it: &&MountRecord| {
                it.is_auth() == (kind == "auth") && (it.local || it.is_built_in()) == local
            };
            let labels = [("local", if local { "true" } else { "false" }), ("type", kind)];
            let count = mounts.listed().filter(is_counted).count();
            self.add(kernel, "conclave_mounts", &labels, count as u64);
        }
        let mut aliases = Records::of(ENTITY_ALIASES.directory());
        while let Some(alias) = aliases.next::<AliasRecord>(reader).await? {
            if let Some((mount, method)) = mounts.by_accessor(&alias.accessor) {
                let labels = [namespace, ("auth_method", method), ("mount_point", mount)];
                self.add(kernel, "conclave_entity_aliases", &labels, 1);
            }
        }
        for mount in mounts.mounts() {
            if !kernel.engines.facts(mount).stores_secrets || mount.upgrading {
                continue;
            }
            let has_versions = kernel.engines.of(mount)?.serves_versioned_secrets(&mount.options);
            let directory = if has_versions { "metadata/" } else { "" };
            let (mut names, mut count) = (Keys::of(reader, mount, Operation::Scan, directory), 0);
            while names.next(reader).await?.is_some() {
                count += 1;
            }
            self.add(
                kernel,
                "conclave_kv_secrets",
                &[namespace, ("mount_point", &mount.path)],
                count,
            );
        }
        if kernel.emulates_vault() {
            // As in Vault, `root` does not count.
            let policies = policy_store::names(&mut reader.tx)?.len().saturating_sub(1);
            self.add(kernel, "conclave_policies", &[("policy_type", "acl")], policies as u64);
        }
        Ok(())
    }
}
