//! The cluster's certificate authority, which signs the members' certificates. Its key and
//! certificate are *cluster secrets*: internal values in the encrypted, replicated state.

use conclave_core::{Core, Error};
use zeroize::Zeroizing;

use crate::errors::internal;
use crate::tls::{ClusterCa, NodeIdentity};

/// The names and values of the cluster secrets that store `ca`.
pub(crate) fn secrets(ca: &ClusterCa) -> [(String, Zeroizing<Vec<u8>>); 2] {
    [
        (KEY.to_owned(), ca.key_der().clone()),
        (CERTIFICATE.to_owned(), ca.certificate_der().to_vec().into()),
    ]
}

pub(crate) fn load(core: &Core) -> Result<ClusterCa, Error> {
    let secret = |name| {
        core.cluster_secret(name)?
            .ok_or_else(|| Error::internal("the cluster has no certificate authority"))
    };
    ClusterCa::from_parts(&secret(CERTIFICATE)?, secret(KEY)?).map_err(internal)
}

/// The stored CA, unless there is none or it has already signed the certificate in `tls`.
pub(crate) fn load_if_changed(core: &Core, tls: &NodeIdentity) -> Result<Option<ClusterCa>, Error> {
    let secret = |name| core.cluster_secret(name);
    let (Some(certificate), Some(key)) = (secret(CERTIFICATE)?, secret(KEY)?) else {
        return Ok(None);
    };
    if tls.authority().is_some_and(|known| known.as_der() == certificate.as_slice()) {
        return Ok(None);
    }
    ClusterCa::from_parts(&certificate, key).map(Some).map_err(internal)
}

const KEY: &str = "cluster-ca-key";
const CERTIFICATE: &str = "cluster-ca-certificate";
