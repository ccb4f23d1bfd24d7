//! `conclave pki expiring`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::{Map, Value};

use super::issuer;
use crate::{Context, Failure, Output, output, path};

#[derive(Debug, Args)]
pub(crate) struct Expiring {
    /// PKI mounts. Default: all that the token can see
    #[arg(value_name = "MOUNT")]
    mounts: Vec<String>,
    /// How far to look ahead
    #[arg(long, default_value = "30d", value_name = "DURATION")]
    within: String,
}

impl Expiring {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let format = context.format()?;
        let mut certificates = Vec::new();
        for mount in self.mounts(context).await? {
            certificates.extend(self.certificates(context, &path::clean(&mount)?).await?);
        }
        certificates.sort_by_key(|certificate| certificate["expiration"].as_u64());
        Ok(if !format.is_table() {
            Output::document(format, &certificates.into())
        } else if certificates.is_empty() {
            Output::new(format!("No certificates expire within {}.\n", self.within))
        } else {
            let rows: Vec<_> = certificates.iter().map(row).collect();
            let titles = ["Expires", "Name", "CA", "Mount", "Role", "Serial Number"];
            Output::new(output::table(&titles, &rows))
        })
    }

    async fn mounts(&self, context: &Context) -> Result<Vec<String>, Failure> {
        if !self.mounts.is_empty() {
            return Ok(self.mounts.clone());
        }
        let mounts = issuer::visible_mounts(&context.api().await?).await?;
        if mounts.is_empty() {
            return Err(Failure::local("this token can see no PKI mount".into()));
        }
        Ok(mounts)
    }

    async fn certificates(&self, context: &Context, mount: &str) -> Result<Vec<Value>, Failure> {
        let mut query = BTreeMap::from([("within".to_owned(), self.within.clone())]);
        let mut all = Vec::new();
        loop {
            let mut page = read(context, &format!("{mount}/certs/expiring"), &query).await?;
            let found: Vec<Map<String, Value>> =
                serde_json::from_value(page["certificates"].take())
                    .map_err(|_| Failure::local(format!("{mount} is not a PKI mount")))?;
            for mut certificate in found {
                certificate.insert("mount".into(), mount.into());
                all.push(certificate.into());
            }
            match page["next"].as_str() {
                None | Some("") => return Ok(all),
                Some(next) => query.insert("after".into(), next.into()),
            };
        }
    }
}

async fn read(
    context: &Context,
    path: &str,
    query: &BTreeMap<String, String>,
) -> Result<Value, Failure> {
    let response = context.api().await?.read(path, query).await?.unwrap_or_default();
    Ok(response.object().cloned().unwrap_or_default().into())
}

fn row(certificate: &Value) -> Vec<String> {
    let has_common_name = certificate["common_name"] != "";
    let name = if has_common_name { "/common_name" } else { "/dns_names/0" };
    let fields = ["/not_after", name, "/is_ca", "/mount", "/role", "/serial_number"];
    fields.map(|field| certificate.pointer(field).map(output::plain).unwrap_or_default()).into()
}
