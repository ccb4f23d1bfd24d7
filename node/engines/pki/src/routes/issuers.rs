//! Reading, changing, revoking and deleting issuers.

use std::collections::BTreeSet;

use conclave_mount::effects::{CHANGES, DELETES, SHOWS};
use conclave_mount::{Context, Endpoint, Operation, Response, format_time};
use conclave_mount::{delete, get, list, patch, post};
use conclave_x509::{Algorithm, KeyType, extension};
use serde_json::json;

use crate::catalog::chain::CHAIN_MAX;
use crate::catalog::{CRL_SIGNING, ISSUING, OCSP_SIGNING, READ_ONLY};
use crate::catalog::{CaKey, Catalog, Issuer, IssuerRecord, IssuerSettings, IssuerUpdate, deleted};
use crate::error::{Result, ensure, gone, invalid};
use crate::fields::{listing, warning};
use crate::store::revocations;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    [
        list("issuers/", "List issuers.", names).does(SHOWS).public(),
        get("issuer/:issuer_ref", "Read an issuer and its settings.", read).does(SHOWS),
        post("issuer/:issuer_ref", "Replace an issuer's settings.", write).does(CHANGES),
        patch("issuer/:issuer_ref", "Change some of an issuer's settings.", write).does(CHANGES),
        delete("issuer/:issuer_ref", "Delete an issuer, but not its key.", remove).does(
            DELETES.removing_key("this deletes a CA, which then signs no certificates or CRLs"),
        ),
        post("issuer/:issuer_ref/revoke", "Revoke an issuer.", revoke)
            .does(DELETES.on("issuer/:issuer_ref").removing_key("revoking a CA cannot be undone"))
            .removes(),
        delete("root", "Delete all issuers and keys.", remove_all)
            .does(DELETES.removing_key("this deletes every CA and key of the mount"))
            .sudo(),
    ]
}

async fn names(mut cx: Context<'_>) -> Result<Response> {
    let catalog = Catalog::load(&mut cx)?;
    let info = catalog.issuers.iter().map(|issuer| {
        let info = json!({
            "issuer_name": issuer.record.settings.issuer_name,
            "is_default": issuer.record.id == catalog.record.default_issuer,
            "key_id": issuer.key_id,
            "serial_number": issuer.own.certificate.serial.to_string(),
        });
        (issuer.record.id.clone(), info)
    });
    listing(info.collect())
}

async fn read(mut cx: Context<'_>) -> Result<Response> {
    view(&*Catalog::load(&mut cx)?.issuer(cx.param("issuer_ref")).map_err(gone)?)
}

fn view(issuer: &Issuer) -> Result<Response> {
    let IssuerRecord { id, settings, revoked_ms, .. } = &issuer.record;
    let mut view = json!(settings);
    view["issuer_id"] = json!(id);
    view["key_id"] = json!(issuer.key_id);
    view["ca_chain"] = issuer.chain.iter().map(|link| format!("{}\n", link.pem)).collect();
    view["certificate"] = view["ca_chain"][0].clone();
    view["usage"] = json!(settings.usage.join(","));
    view["manual_chain"] = json!(Some(&settings.manual_chain).filter(|chain| !chain.is_empty()));
    view["revoked"] = json!(*revoked_ms != 0);
    if *revoked_ms != 0 {
        view["revocation_time"] = json!(revoked_ms / 1000);
        view["revocation_time_rfc3339"] = json!(format_time(*revoked_ms));
    }
    Response::json(&view)
}

async fn write(mut cx: Context<'_>, body: IssuerUpdate) -> Result<Response> {
    let catalog = Catalog::load(&mut cx)?;
    let issuer = catalog.issuer(cx.param("issuer_ref"))?;
    let mut settings = match cx.request.operation {
        Operation::Patch => body.patch(issuer.record.settings.clone(), IssuerSettings::initial()),
        _ => body.apply(IssuerSettings::initial()),
    };
    let behaviors = ["err", "always_enforce_err", "truncate", "permit"];
    let is_behavior = behaviors.contains(&&*settings.leaf_not_after_behavior);
    ensure!(
        is_behavior,
        "leaf_not_after_behavior must be one of {}, not \"{:.64}\"",
        behaviors.join(", "),
        settings.leaf_not_after_behavior
    );
    settings.urls().check()?;
    normalize_usage(&mut settings, &issuer)?;
    normalize_algorithm(&mut settings, &issuer)?;
    check_device_algorithm(&mut cx, &settings, &issuer)?;
    let fits = settings.manual_chain.len() <= CHAIN_MAX;
    ensure!(fits, "manual_chain may have at most {CHAIN_MAX} issuers");
    for (index, link) in settings.manual_chain.iter_mut().enumerate() {
        let id = &issuer.record.id;
        *link = catalog.issuer(if link == "self" { id } else { link })?.record.id.clone();
        ensure!(index > 0 || link == id, "manual_chain must start with the issuer itself");
    }
    let distinct = BTreeSet::from_iter(&settings.manual_chain).len();
    ensure!(distinct == settings.manual_chain.len(), "manual_chain lists an issuer twice");
    save(&mut cx, IssuerRecord { settings, ..issuer.record.clone() })
}

fn normalize_usage(settings: &mut IssuerSettings, issuer: &Issuer) -> Result<()> {
    let all = [CRL_SIGNING, ISSUING, OCSP_SIGNING, READ_ONLY];
    let are_known = settings.usage.iter().all(|usage| all.contains(&&**usage));
    ensure!(are_known, "usage may hold only {}", all.join(", "));
    settings.usage.push(READ_ONLY.into());
    settings.usage.sort();
    settings.usage.dedup();
    let may_issue = issuer.record.revoked_ms == 0;
    ensure!(may_issue || !settings.allows(ISSUING), "usage: a revoked issuer cannot issue");
    let key_usage = issuer.own.certificate.key_usage();
    let may_sign = key_usage.is_none_or(|usage| usage & extension::CRL_SIGN != 0);
    ensure!(may_sign || !settings.allows(CRL_SIGNING), "usage: the certificate lacks CRLSign");
    Ok(())
}

fn normalize_algorithm(settings: &mut IssuerSettings, issuer: &Issuer) -> Result<()> {
    if settings.revocation_signature_algorithm.is_empty() {
        return Ok(());
    }
    let fits = |algorithm: &Algorithm| match issuer.own.certificate.public_key.key_type() {
        Some(KeyType::Rsa(_)) => matches!(algorithm, Algorithm::Rsa(_) | Algorithm::RsaPss(_)),
        Some(KeyType::Ed25519) => *algorithm == Algorithm::Ed25519,
        other => other.is_some() && matches!(algorithm, Algorithm::Ecdsa(_)),
    };
    let unfit = || invalid!("revocation_signature_algorithm is unknown or does not fit the key");
    settings
        .set_revocation_algorithm(settings.revocation_algorithm().filter(fits).ok_or_else(unfit)?);
    Ok(())
}

/// Refuses a new algorithm that the issuer's device would not use.
fn check_device_algorithm(
    cx: &mut Context<'_>,
    settings: &IssuerSettings,
    issuer: &Issuer,
) -> Result<()> {
    let before = issuer.record.settings.revocation_algorithm();
    let Some(new) = settings.revocation_algorithm().filter(|new| Some(*new) != before) else {
        return Ok(());
    };
    if !issuer.key_id.is_empty() {
        let used = CaKey::load(cx, &issuer.key_id)?.open(cx)?.algorithm(new);
        ensure!(used == new, "revocation_signature_algorithm: the device signs only with {used}");
    }
    Ok(())
}

async fn revoke(mut cx: Context<'_>) -> Result<Response> {
    let catalog = Catalog::load(&mut cx)?;
    let issuer = catalog.issuer(cx.param("issuer_ref"))?;
    let (mut record, certificate) = (issuer.record.clone(), &issuer.own.certificate);
    if record.revoked_ms == 0 {
        record.revoked_ms = cx.wall_time_ms();
    }
    record.settings.usage.retain(|usage| usage != ISSUING);
    let parent = catalog.parent_of(certificate).filter(|_| !issuer.own.is_root);
    if let Some(parent) = parent {
        record.revoked_ms = revocations::revoke(&mut cx, certificate, parent.authority)?;
    }
    let mut response = save(&mut cx, record)?;
    if parent.is_none_or(|parent| parent.key_id.is_empty()) {
        response.warnings.push("no CRL lists the issuer: this mount has no parent's key".into());
    }
    Ok(response)
}

fn save(cx: &mut Context<'_>, record: IssuerRecord) -> Result<Response> {
    let (mut catalog, id) = (Catalog::edit(cx)?, record.id.clone());
    catalog.replace_issuer(record);
    Catalog::save(cx, &catalog)?;
    let issuer = Catalog::load(cx)?.issuer(&id)?;
    Ok(Response { warnings: issuer.path_warnings(), ..view(&issuer)? })
}

async fn remove(mut cx: Context<'_>) -> Result<Response> {
    let catalog = Catalog::load(&mut cx)?;
    let Ok(issuer) = catalog.issuer(cx.param("issuer_ref")) else { return Ok(Response::empty()) };
    let mut record = catalog.record.clone();
    record.remove_issuer(&issuer.record.id);
    deleted::save(&mut cx, &record)?;
    if issuer.record.id == catalog.record.default_issuer {
        return Ok(warning("the default issuer was deleted; set another in config/issuers"));
    }
    Ok(Response::empty())
}

async fn remove_all(mut cx: Context<'_>) -> Result<Response> {
    let mut catalog = Catalog::edit(&mut cx)?;
    catalog.issuers.clear();
    catalog.default_issuer.clear();
    catalog.keys.clear();
    catalog.default_key.clear();
    deleted::save(&mut cx, &catalog)?;
    Ok(warning("all issuers and keys of the mount were deleted"))
}
