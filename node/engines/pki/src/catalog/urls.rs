//! The URLs that issued certificates point to.

use conclave_mount::pattern::substitute;
use conclave_x509::{Extension, extension, oid};

use crate::error::{Cause, Result, ensure, invalid};
use crate::fields::{check_new_url, check_url};
use crate::settings::settings;
use crate::syntax::escape;

settings! {
    /// Where verifiers find the issuer and its revocations.
    Urls, UrlsUpdate {
        List {
            /// URLs of the issuer's certificate.
            1 issuing_certificates,
            /// URLs of the CRL.
            2 crl_distribution_points,
            /// URLs of the delta CRL.
            3 delta_crl_distribution_points,
            /// URLs of the OCSP responder.
            4 ocsp_servers,
        }
        Boolean {
            /// Expand `{{issuer_id}}`, `{{cluster_path}}` and `{{cluster_aia_path}}` in the URLs.
            5 enable_templating,
        }
    }
}

settings! {
    /// How clients reach this mount.
    Cluster, ClusterUpdate {
        Text {
            /// The mount's URL, such as `https://conclave.example.com/v1/pki`. ACME requires it.
            1 path,
            /// The value of `{{cluster_aia_path}}`, usually a plain HTTP URL.
            2 aia_path,
        }
    }
}

impl Urls {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self { enable_templating: self.enable_templating, ..Self::default() }
    }

    /// Checks the syntax. `config/cluster` may be written later.
    pub(crate) fn check(&self) -> Result<()> {
        let path = String::from("https://example.com");
        self.expand("id", &Cluster { aia_path: path.clone(), path }, check_new_url).map(drop)
    }

    pub(crate) fn extensions(&self, issuer_id: &str, cluster: &Cluster) -> Result<Vec<Extension>> {
        let check = |url: &str, field: &str| check_url(&escape(url), field);
        let [ocsp, issuers, full, delta] = self.expand(issuer_id, cluster, check)?;
        let extensions = [
            extension::authority_info_access(&ocsp, &issuers).internal()?,
            extension::distribution_points(oid::CRL_DISTRIBUTION_POINTS, &full).internal()?,
            extension::distribution_points(oid::FRESHEST_CRL, &delta).internal()?,
        ];
        Ok(extensions.into_iter().flatten().collect())
    }

    fn expand(
        &self,
        issuer_id: &str,
        cluster: &Cluster,
        check: impl Fn(&str, &str) -> Result<()>,
    ) -> Result<[Vec<String>; 4]> {
        let variables = [
            ("{{issuer_id}}", issuer_id),
            ("{{cluster_path}}", cluster.path.trim_end_matches('/')),
            ("{{cluster_aia_path}}", cluster.aia_path.trim_end_matches('/')),
        ];
        let variables = if self.enable_templating { &variables[..] } else { &[] };
        let mut bytes_left = BYTES_MAX;
        let mut all = |templates: &[String], field: &str| -> Result<Vec<String>> {
            let urls = templates.iter().map(|template| {
                let url = expand(template, variables, field, &mut bytes_left)?;
                check(&url, field).map(|()| escape(&url))
            });
            urls.collect()
        };
        Ok([
            all(&self.ocsp_servers, "ocsp_servers")?,
            all(&self.issuing_certificates, "issuing_certificates")?,
            all(&self.crl_distribution_points, "crl_distribution_points")?,
            all(&self.delta_crl_distribution_points, "delta_crl_distribution_points")?,
        ])
    }
}

fn expand(
    template: &str,
    variables: &[(&str, &str)],
    field: &str,
    bytes_left: &mut usize,
) -> Result<String> {
    let url = substitute(template, variables, *bytes_left)
        .ok_or_else(|| invalid!("{field}: an issuer's URLs exceed {BYTES_MAX} bytes in total"))?;
    *bytes_left -= url.len();
    for (name, value) in variables {
        let is_missing = value.is_empty() && template.contains(name);
        ensure!(!is_missing, "{field} uses {name}, which config/cluster does not set");
    }
    Ok(url)
}

/// For all URLs of one issuer, after expansion.
const BYTES_MAX: usize = 8 << 10;
