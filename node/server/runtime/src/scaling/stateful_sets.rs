//! Reads the sizes of the cluster's StatefulSets from the Kubernetes API server.

use std::collections::BTreeMap;

use conclave_core::Error;
use conclave_ports::Ports;
use conclave_proto::v1;

use crate::kubernetes::Kubernetes;

/// The StatefulSets in the pod's namespace whose pods are the members.
pub(crate) struct StatefulSets {
    names: Vec<String>,
    client: Kubernetes,
}

/// The `spec.replicas` of the StatefulSets that exist, by name.
#[derive(Default)]
pub(super) struct Sizes(pub(super) BTreeMap<String, u64>);

impl StatefulSets {
    /// `None` unless `CONCLAVE_STATEFUL_SETS` is set.
    pub(crate) fn from_environment(ports: &Ports) -> anyhow::Result<Option<Self>> {
        let found = Kubernetes::for_variable("CONCLAVE_STATEFUL_SETS", ports)?;
        Ok(found.map(|(client, names)| Self { names, client }))
    }

    /// Fails with `PermissionDenied` if the service account or its role is missing.
    pub(super) async fn sizes(&self) -> Result<Sizes, Error> {
        let mut sizes = Sizes::default();
        for name in &self.names {
            let resource = format!("statefulsets/{name}/scale");
            if let Some(scale) = self.client.send("apis/apps/v1", &resource, "Scale", None).await? {
                // Kubernetes omits a size of zero.
                sizes.0.insert(name.clone(), scale["spec"]["replicas"].as_u64().unwrap_or(0));
            }
        }
        Ok(sizes)
    }
}

impl Sizes {
    /// The ordinal of the pod with this name, and the size of its StatefulSet.
    pub(super) fn position(&self, name: &str) -> Option<(u64, u64)> {
        let (set, ordinal) = name.rsplit_once('-')?;
        Some((ordinal.parse().ok()?, *self.0.get(set)?))
    }

    /// Whether the member's pod has been scaled away. Scaling the voters to zero only stops them.
    pub(super) fn is_surplus(&self, member: &v1::Member) -> bool {
        let position = self.position(&member.name);
        position
            .is_some_and(|(ordinal, size)| ordinal >= size && (size > 0 || !member.voter_wanted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pods_beyond_their_sets_size_are_surplus_and_zero_voters_means_stopped() {
        for (name, voter_wanted, voters, expected) in [
            ("conclave-2", true, 3, false),
            ("conclave-3", true, 3, true),
            ("conclave-10", true, 3, true),
            ("conclave-0", true, 0, false),
            ("conclave-replica-0", false, 3, true),
            ("other-7", true, 3, false),
            ("conclave-vm", true, 3, false),
        ] {
            let sizes = Sizes([("conclave".into(), voters), ("conclave-replica".into(), 0)].into());
            let member = v1::Member { name: name.into(), voter_wanted, ..Default::default() };
            assert_eq!(sizes.is_surplus(&member), expected, "{name} of {voters}");
        }
    }
}
