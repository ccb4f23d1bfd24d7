//! `conclave pki verify-sign` and `list-intermediates`.

use std::collections::BTreeMap;

use clap::Args;
use clap::builder::BoolishValueParser;
use conclave_x509::{Certificate, extension};
use serde_json::json;

use super::issuer::{self, Issuer, strings};
use crate::{Api, Context, Failure, Format, Output, output, path};

#[derive(Debug, Args)]
pub(crate) struct VerifySign {
    /// Path of the possible parent, such as `pki/issuer/default`
    #[arg(value_name = "ISSUER")]
    parent: String,
    /// Path of the possible child, such as `pki-int/issuer/default`
    #[arg(value_name = "ISSUED")]
    child: String,
}

#[derive(Debug, Args)]
pub(crate) struct ListIntermediates {
    /// Path of the parent, such as `pki/issuer/default`
    #[arg(value_name = "PARENT")]
    parent: String,
    /// Mounts, or paths of issuers. Default: all PKI mounts that the token can see
    #[arg(value_name = "CHILD")]
    children: Vec<String>,
    /// Require that the parent's key signed the child [default: true]
    #[arg(long = "direct_sign", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    direct_sign: Option<bool>,
    /// Require that trusting the parent validates the child [default: true]
    #[arg(long = "indirect_sign", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    indirect_sign: Option<bool>,
    /// Require that the child names the parent's key ID [default: true]
    #[arg(long = "key_id_match", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    key_id_match: Option<bool>,
    /// Require that the child names the parent's subject [default: true]
    #[arg(long = "subject_match", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    subject_match: Option<bool>,
    /// Require that the parent is in the child's CA chain
    #[arg(long = "path_match")]
    path_match: bool,
    /// Show the names of issuers instead of their IDs
    #[arg(long = "use_names")]
    use_names: bool,
}

impl VerifySign {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let (parent, child) = (path::clean(&self.parent)?, path::clean(&self.child)?);
        let signer = Issuer::read_visible(&api, &parent).await?.certificate;
        let matches = compare(&signer, &Issuer::read_visible(&api, &child).await?);
        let heading = format!("issuer:{parent}\nissued:{child}\n\n");
        Ok(show(format, &heading, ["field", "value"], &matches))
    }
}

impl ListIntermediates {
    pub(super) async fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, api) = (context.format()?, context.api().await?);
        let parent = Issuer::read_visible(&api, &path::clean(&self.parent)?).await?.certificate;
        let required = [
            ("signature_match", self.direct_sign.unwrap_or(true)),
            ("trust_match", self.indirect_sign.unwrap_or(true)),
            ("key_id_match", self.key_id_match.unwrap_or(true)),
            ("subject_match", self.subject_match.unwrap_or(true)),
            ("path_match", self.path_match),
        ];
        let mut results = BTreeMap::new();
        for path in self.paths(&api).await? {
            let matches = compare(&parent, &Issuer::read_visible(&api, &path).await?);
            results.insert(path, required.iter().all(|(name, wanted)| !wanted || matches[*name]));
        }
        Ok(show(format, "", ["intermediate", "match?"], &results))
    }

    async fn paths(&self, api: &Api) -> Result<Vec<String>, Failure> {
        let mut children = self.children.clone();
        if children.is_empty() {
            children = issuer::visible_mounts(api).await?;
        }
        if children.is_empty() {
            return Err(Failure::local("the token sees no PKI mount; name one as CHILD".into()));
        }
        let mut paths = Vec::new();
        for child in children {
            let child = path::clean(&child)?;
            if child.contains("/issuer/") || child.contains("/cert/") {
                paths.push(child);
                continue;
            }
            let list = api.list(&format!("{child}/issuers")).await?.unwrap_or_default().data;
            for id in strings(&list["keys"]) {
                let name = list["key_info"][&id]["issuer_name"].as_str();
                let name = name.filter(|name| self.use_names && !name.is_empty());
                paths.push(format!("{child}/issuer/{}", name.unwrap_or(&id)));
            }
        }
        Ok(paths)
    }
}

fn compare(parent: &Certificate, child: &Issuer) -> BTreeMap<String, bool> {
    let (chain, child) = (strings(&child.data["ca_chain"]), &child.certificate);
    let mut renamed = parent.clone();
    renamed.subject = child.issuer.clone();
    let may_sign = parent.key_usage().is_none_or(|usage| usage & extension::CERT_SIGN != 0);
    let is_signed = parent.is_ca() && may_sign && child.is_signed_by(&renamed);
    let is_named = parent.subject == child.issuer;
    let is_current = |it: &Certificate| (it.not_before..=it.not_after).contains(&issuer::now());
    let is_permitted = is_signed && is_named && parent.check_name_constraints(child).is_ok();
    let matches = [
        ("signature_match", is_signed),
        ("subject_match", is_named),
        ("key_id_match", parent.subject_key_id() == child.authority_key_id()),
        (
            "path_match",
            chain.iter().any(|pem| Certificate::from_pem(pem).is_ok_and(|it| it == *parent)),
        ),
        (
            "trust_match",
            (is_permitted || parent == child) && is_current(parent) && is_current(child),
        ),
    ];
    matches.map(|(name, value)| (name.to_owned(), value)).into()
}

fn show(
    format: Format,
    heading: &str,
    titles: [&str; 2],
    results: &BTreeMap<String, bool>,
) -> Output {
    if !format.is_table() {
        return Output::document(format, &json!(results));
    }
    let rows: Vec<_> =
        results.iter().map(|(name, value)| vec![name.clone(), value.to_string()]).collect();
    Output::new(format!("{heading}{}\n\n", output::table(&titles, &rows)))
}
