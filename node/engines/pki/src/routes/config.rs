//! The mount's defaults, URLs and CRL settings.

use conclave_mount::effects::{CHANGES, SHOWS};
use conclave_mount::{Context, Endpoint, Hint, Json, Reply, get, post};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::generate::NEXT;
use crate::catalog::{Catalog, CatalogRecord, Cluster, ClusterUpdate, Urls, UrlsUpdate};
use crate::crl::{self, CrlConfig, CrlUpdate};
use crate::error::Result;
use crate::fields::{check_new_url, check_url, given};

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        get("config/issuers", "Read the default issuer.", read_issuers).does(SHOWS),
        post("config/issuers", "Set the default issuer.", write_issuers).does(CHANGES),
        post("root/replace", "Make the issuer `next`, or another, the default.", replace_root)
            .does(CHANGES.on("config/issuers")),
        get("config/keys", "Read the default key.", read_keys).does(SHOWS),
        post("config/keys", "Set the default key.", write_keys).does(CHANGES),
        get("config/urls", "Read the URLs that certificates point to.", read_urls).does(SHOWS),
        post("config/urls", "Set the URLs that certificates point to.", write_urls).does(CHANGES),
        get("config/cluster", "Read the mount's public URLs.", read_cluster).does(SHOWS),
        post("config/cluster", "Set the mount's public URLs.", write_cluster).does(CHANGES),
        get("config/crl", "Read the CRL and OCSP settings.", read_crl).does(SHOWS),
        post("config/crl", "Change the CRL and OCSP settings.", write_crl).does(CHANGES),
    ]
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct IssuersConfig {
    /// The default issuer's name or ID.
    #[schemars(transform = Hint::Reference("./issuers"))]
    default: Option<String>,
    /// Make each new issuer that has a key the default.
    default_follows_latest_issuer: Option<bool>,
}

async fn read_issuers(mut cx: Context<'_>) -> Result<Json<IssuersConfig>> {
    Ok(Json(issuers_config(&Catalog::load(&mut cx)?.record)))
}

fn issuers_config(catalog: &CatalogRecord) -> IssuersConfig {
    IssuersConfig {
        default: Some(catalog.default_issuer.clone()),
        default_follows_latest_issuer: Some(catalog.default_follows_latest_issuer),
    }
}

async fn write_issuers(mut cx: Context<'_>, body: IssuersConfig) -> Result<Reply<IssuersConfig>> {
    let (mut catalog, mut warning) = (Catalog::edit(&mut cx)?, None);
    if let Some(reference) = given(&body.default) {
        let issuer = Catalog::load(&mut cx)?.issuer(reference)?;
        catalog.default_issuer.clone_from(&issuer.record.id);
        warning = issuer.key_id.is_empty().then(|| "the default issuer has no private key".into());
    }
    if let Some(follows) = body.default_follows_latest_issuer {
        catalog.default_follows_latest_issuer = follows;
    }
    Catalog::save(&mut cx, &catalog)?;
    Ok(Reply::new(&issuers_config(&catalog))?.with_warnings(warning))
}

async fn replace_root(cx: Context<'_>, body: IssuersConfig) -> Result<Reply<IssuersConfig>> {
    let default = Some(given(&body.default).unwrap_or(NEXT).to_owned());
    write_issuers(cx, IssuersConfig { default, ..body }).await
}

#[derive(Serialize, Deserialize, JsonSchema)]
struct KeysConfig {
    /// The default key's name or ID.
    default: String,
}

async fn read_keys(mut cx: Context<'_>) -> Result<Json<KeysConfig>> {
    Ok(Json(KeysConfig { default: Catalog::load(&mut cx)?.record.default_key.clone() }))
}

async fn write_keys(mut cx: Context<'_>, body: KeysConfig) -> Result<Json<KeysConfig>> {
    let mut catalog = Catalog::edit(&mut cx)?;
    catalog.default_key = Catalog::load(&mut cx)?.key(&body.default)?.id;
    Catalog::save(&mut cx, &catalog)?;
    Ok(Json(KeysConfig { default: catalog.default_key }))
}

async fn read_urls(mut cx: Context<'_>) -> Result<Json<Urls>> {
    Ok(Json(Catalog::load(&mut cx)?.record.urls.clone()))
}

async fn write_urls(mut cx: Context<'_>, body: UrlsUpdate) -> Result<Reply<Urls>> {
    let mut catalog = Catalog::edit(&mut cx)?;
    catalog.urls = body.apply(catalog.urls);
    catalog.urls.check()?;
    Catalog::save(&mut cx, &catalog)?;
    let incomplete = catalog.urls.extensions("id", &catalog.cluster).err();
    Ok(Reply::new(&catalog.urls)?.with_warnings(incomplete.map(|error| error.message)))
}

async fn read_cluster(mut cx: Context<'_>) -> Result<Json<Cluster>> {
    Ok(Json(Catalog::load(&mut cx)?.record.cluster.clone()))
}

async fn write_cluster(mut cx: Context<'_>, body: ClusterUpdate) -> Result<Json<Cluster>> {
    let mut catalog = Catalog::edit(&mut cx)?;
    catalog.cluster = body.apply(catalog.cluster);
    for (url, field) in [(&catalog.cluster.path, "path"), (&catalog.cluster.aia_path, "aia_path")] {
        if !url.is_empty() {
            check_url(url, field)?;
            check_new_url(url, field)?;
        }
    }
    Catalog::save(&mut cx, &catalog)?;
    Ok(Json(catalog.cluster))
}

async fn read_crl(mut cx: Context<'_>) -> Result<Json<CrlConfig>> {
    Ok(Json(crl::State::load(&mut cx)?.config))
}

async fn write_crl(mut cx: Context<'_>, body: CrlUpdate) -> Result<Reply<CrlConfig>> {
    let mut state = crl::State::load(&mut cx)?;
    let entries_max = state.config.max_crl_entries;
    state.config = body.apply(state.config).filled(entries_max);
    state.config.check()?;
    let is_new = state.config.max_crl_entries != entries_max;
    let warning = if is_new { crl::excess(&mut cx, &state.config)? } else { None };
    let reply = Reply::new(&state.config)?.with_warnings(warning);
    state.save(&mut cx)?;
    Ok(reply)
}
