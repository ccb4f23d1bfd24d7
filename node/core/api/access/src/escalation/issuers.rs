//! Finds the mounts that issue certificates which a role trusts.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_budget::Charge;
use conclave_kernel::mounts::{MountRecord, MountTable};
use conclave_kernel::{Error, Operation};
use conclave_mount::effects::CredentialKind;
use conclave_policy::weight;
use conclave_x509::Certificate;

use super::Method;
use super::control::{Control, Names};
use crate::declared::Declared;
use crate::reader::{Keys, Reader, strings};
use crate::subject::Subject;

/// Returns the routes that issue certificates which one of `roles` would accept for a login.
pub(super) async fn controls(
    reader: &mut Reader<'_>,
    mounts: &MountTable,
    roles: &[&Subject],
) -> Result<Vec<Control>, Error> {
    let mut controls = Vec::new();
    if roles.is_empty() {
        return Ok(controls);
    }
    let mut chains = Chains { certificates: Vec::new(), memory: reader.memory.part(0)? };
    let mut issuing = Vec::new();
    for mount in Vec::from_iter(mounts.mounts()) {
        reader.step().await?;
        if !routes(reader, mount).is_empty() {
            issuing.push((mount, chains.load(reader, mount).await?));
        }
    }
    for (mount, issuers) in issuing {
        let (chain, mut trusting) = (chains.above(reader, issuers).await?, Vec::new());
        for role in roles {
            if trusts(reader, role.authorities(), &chain).await? {
                trusting.push(role.id.clone());
            }
        }
        if !trusting.is_empty() {
            reader.charge(weight::of_strings(&trusting))?;
            let names = Names::TrustedBy(Arc::from(trusting));
            let new = |it| Control::new(&mount.path, it, Method::IssueCertificate, names.clone());
            controls.extend(routes(reader, mount).into_iter().map(new));
        }
    }
    Ok(controls)
}

fn routes(reader: &Reader<'_>, mount: &MountRecord) -> Vec<Declared> {
    let mut routes = Declared::of_mount(reader.kernel, mount);
    routes.retain(|it| it.issues(CredentialKind::Certificate) && !it.route.public);
    routes
}

async fn trusts(
    reader: &mut Reader<'_>,
    authorities: &[Certificate],
    chain: &[&Certificate],
) -> Result<bool, Error> {
    for authority in authorities {
        for link in chain {
            reader.step().await?;
            if link.public_key == authority.public_key || link.is_signed_by(authority) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The CA certificates of all mounts, because a client can complete its chain from any of them.
struct Chains {
    certificates: Vec<Certificate>,
    memory: Charge,
}

impl Chains {
    /// Appends a mount's CA certificates to `self.certificates`. Returns the indexes there of the
    /// certificates whose private key the mount has.
    async fn load(
        &mut self,
        reader: &mut Reader<'_>,
        mount: &MountRecord,
    ) -> Result<Vec<usize>, Error> {
        let (mut ids, mut own) = (Keys::of(reader, mount, Operation::List, "issuers/"), Vec::new());
        while let Some(id) = ids.next(reader).await? {
            let issuer = reader.get(mount, &format!("issuer/{id}"), &[]).await?;
            if let Some(pem) = strings(&issuer["ca_chain"]).first()
                && let Ok(certificate) = Certificate::from_pem(pem)
            {
                self.memory.add(crate::roles::certificate_weight(&certificate))?;
                own.extend((issuer["key_id"] != "").then_some(self.certificates.len()));
                self.certificates.push(certificate);
            }
        }
        Ok(own)
    }

    /// Returns the certificates at the indexes in `open` and, transitively, those that signed one
    /// or share its public key.
    async fn above(
        &self,
        reader: &mut Reader<'_>,
        mut open: Vec<usize>,
    ) -> Result<Vec<&Certificate>, Error> {
        let mut seen = BTreeSet::from_iter(open.iter().copied());
        while let Some(next) = open.pop() {
            let link = &self.certificates[next];
            for (index, other) in self.certificates.iter().enumerate() {
                reader.step().await?;
                if !seen.contains(&index)
                    && (link.public_key == other.public_key || link.is_signed_by(other))
                {
                    seen.insert(index);
                    open.push(index);
                }
            }
        }
        Ok(seen.into_iter().map(|index| &self.certificates[index]).collect())
    }
}
