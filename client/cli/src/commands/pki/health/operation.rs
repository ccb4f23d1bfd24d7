//! The checks of auditing, tidying and ACME.

use std::time::Duration;

use conclave_sdk::{Client, Config, ConnectOptions};
use jiff::Timestamp;

use super::settings::Settings;
use super::survey::{Status, Survey, TUNE};
use crate::commands::pki::issuer::strings;
use crate::{Failure, duration, output};

pub(super) async fn audit_visibility(
    survey: &mut Survey,
    settings: &Settings,
) -> Result<(), Failure> {
    let ignored = settings.list("ignored_parameters")?;
    let Some(tuning) = survey.read(TUNE).await? else { return Ok(()) };
    for (setting, public) in PUBLIC_FIELDS {
        let in_clear = strings(&tuning[setting]);
        let has = |list: &[String], field: &str| list.iter().any(|item| item == field);
        for field in public.split(' ').filter(|it| !has(&in_clear, it) && !has(&ignored, it)) {
            let message =
                format!("The audit log hashes {field}, which is no secret. Add it to {setting}.");
            survey.report(Status::Informational, TUNE, &message);
        }
        for field in SECRET_FIELDS.into_iter().filter(|it| has(&in_clear, it) && !has(&ignored, it))
        {
            let message =
                format!("The audit log shows the secret {field}. Remove it from {setting}.");
            survey.report(Status::Warning, TUNE, &message);
        }
    }
    survey.otherwise_ok(TUNE, "The audit log shows the public fields and no secret ones.");
    Ok(())
}

/// Vault needs tuning to pass the headers of conditional requests and of ACME. Conclave does not.
pub(super) async fn headers(survey: &mut Survey, for_acme: bool) -> Result<(), Failure> {
    if for_acme && survey.read(ACME).await?.is_some_and(|config| config["enabled"] != true) {
        survey.report(Status::NotApplicable, ACME, "ACME is disabled.");
    }
    survey.otherwise_ok(TUNE, "The mount needs no tuning for these headers.");
    Ok(())
}

pub(super) async fn auto_tidy(survey: &mut Survey, settings: &Settings) -> Result<(), Failure> {
    let path = "config/auto-tidy";
    let Some(config) = survey.read(path).await? else { return Ok(()) };
    if config["enabled"] != true {
        let message = "Auto-tidy is disabled. Enable it to remove expired certificates.";
        survey.report(Status::Informational, path, message);
        return Ok(());
    }
    for field in ["interval_duration", "pause_duration"] {
        let value = duration::parse(&output::plain(&config[field])).unwrap_or_default();
        if let Some((status, limit)) = settings.grade(field, |limit| value >= limit)? {
            survey.report(status, path, &format!("{field} should be less than {limit}."));
        }
    }
    survey.otherwise_ok(path, "Auto-tidy is enabled.");
    Ok(())
}

pub(super) async fn last_tidy(survey: &mut Survey, settings: &Settings) -> Result<(), Failure> {
    let path = "tidy-status";
    let Some(status) = survey.read(path).await? else { return Ok(()) };
    let Ok(finished) = output::plain(&status["time_finished"]).parse::<Timestamp>() else {
        survey.report(
            Status::Critical,
            path,
            "No tidy has finished on this mount. Enable auto-tidy.",
        );
        return Ok(());
    };
    let age = Duration::try_from(Timestamp::now().duration_since(finished)).unwrap_or_default();
    if let Some((status, limit)) = settings.grade("last_run", |limit| age > limit)? {
        survey.report(status, path, &format!("No tidy has finished within {limit}."));
    }
    survey.otherwise_ok(path, &format!("The last tidy finished at {finished:.0}."));
    Ok(())
}

pub(super) async fn certificate_count(
    survey: &mut Survey,
    settings: &Settings,
) -> Result<(), Failure> {
    let limit = |name| settings.number(name, u32::MAX.into());
    let (critical, warning) = (limit("count_critical")?, limit("count_warning")?);
    let Some(serials) = survey.list("certs").await? else { return Ok(()) };
    let (status, advice) = match serials.len() as u64 {
        count if count >= critical => (Status::Critical, " Tidy it, or set no_store=true."),
        count if count >= warning => (Status::Warning, " Tidy it, or set no_store=true."),
        _ => (Status::Ok, ""),
    };
    survey.report(
        status,
        "certs",
        &format!("Certificates in the mount: {}.{advice}", serials.len()),
    );
    Ok(())
}

pub(super) async fn acme(survey: &mut Survey) -> Result<(), Failure> {
    let Some(config) = survey.read(ACME).await? else { return Ok(()) };
    if config["enabled"] != true {
        let (status, message) = match survey.roots().len() == survey.issuers.len() {
            true => (Status::NotApplicable, "The mount has only roots, which need no ACME."),
            false => (
                Status::Informational,
                "ACME is disabled. With it, clients renew their own certificates.",
            ),
        };
        survey.report(status, ACME, message);
        return Ok(());
    }
    let path = "config/cluster";
    let Some(cluster) = survey.read(path).await? else { return Ok(()) };
    if let Err(cause) = probe(cluster["path"].as_str().unwrap_or_default()).await {
        survey.report(Status::Warning, path, &format!("ACME is enabled but unusable: {cause}."));
    }
    survey.otherwise_ok(path, "The ACME directory is reachable.");
    Ok(())
}

/// Fetches the directory at the mount's public URL. The request has no token, and the server's
/// certificate is not checked, because ACME clients have trust stores of their own.
async fn probe(mount_url: &str) -> Result<(), String> {
    let url = url::Url::parse(mount_url).ok().filter(|url| url.scheme() == "https");
    let url = url.ok_or("path must be an https URL")?;
    let (host, port) = (url.host_str().unwrap_or_default(), url.port().unwrap_or(443));
    let mut config = Config::new([format!("https://{host}:{port}")]);
    (config.discover, config.danger_accept_invalid_certs) = (false, true);
    config.retry.attempts_max = 1;
    let client = Client::connect_with(config, ConnectOptions::default().with_http1_only()).await;
    let request =
        http::Request::get(format!("{}/acme/directory", url.path().trim_end_matches('/')));
    let request = request.body(Default::default()).map_err(|error| error.to_string())?;
    let response = client.map_err(|error| error.to_string())?.forward(&request).await;
    match response.map_err(|error| error.to_string())?.status() {
        status if status.is_success() => Ok(()),
        status => Err(format!("its directory returns HTTP {status}")),
    }
}

const ACME: &str = "config/acme";

const PUBLIC_FIELDS: [(&str, &str); 2] = [
    (
        "audit_non_hmac_request_keys",
        "alt_names certificate common_name country csr ext_key_usage_oids ip_sans issuer_ref \
         key_type locality managed_key_id managed_key_name not_after organization other_sans ou \
         permitted_dns_domains policy_identifiers postal_code private_key_format province \
         serial_number street_address ttl uri_sans",
    ),
    ("audit_non_hmac_response_keys", "ca_chain certificate error issuing_ca serial_number"),
];

const SECRET_FIELDS: [&str; 2] = ["private_key", "pem_bundle"];
