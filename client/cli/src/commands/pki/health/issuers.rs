//! The checks of issuers and their CRLs.

use conclave_sdk::Reason;
use conclave_x509::Crl;

use super::settings::Settings;
use super::survey::{Status, Survey};
use crate::Failure;
use crate::commands::pki::issuer::{certificate, now};

pub(super) fn ca_validity(survey: &mut Survey, settings: &Settings) -> Result<(), Failure> {
    for (path, issuer) in survey.issuers.clone() {
        let prefix = if issuer.is_self_signed() { "root_expiry" } else { "intermediate_expiry" };
        let (end, left) = (date(issuer.not_after), issuer.not_after.saturating_sub(now()));
        let (status, message) = match settings.grade(prefix, |limit| left < limit.as_secs())? {
            Some((status, _)) if left == 0 => (status, format!("The issuer expired on {end}.")),
            Some((status, limit)) => {
                (status, format!("The issuer expires on {end}, within {limit}. Rotate it."))
            }
            None => (Status::Ok, format!("The issuer is valid until {end}.")),
        };
        survey.report(status, &path, &message);
    }
    Ok(())
}

pub(super) async fn crl_validity(survey: &mut Survey, settings: &Settings) -> Result<(), Failure> {
    let is_disabled = survey.read("config/crl").await?.is_some_and(|it| it["disable"] == true);
    for (route, setting) in
        [("crl", "crl_expiry_pct_critical"), ("crl/delta", "delta_crl_expiry_pct_critical")]
    {
        let percent = settings.number(setting, 99)?;
        let paths: Vec<_> =
            survey.issuers.keys().map(|issuer| format!("{issuer}/{route}")).collect();
        for path in paths {
            let Some(crl) = read_crl(survey, &path).await? else { continue };
            let end = crl.next_update.unwrap_or(crl.this_update);
            let (age, lifetime) =
                (now().saturating_sub(crl.this_update), end.saturating_sub(crl.this_update));
            if age * 100 < lifetime * percent {
                survey.report(Status::Ok, &path, &format!("The CRL is valid until {}.", date(end)));
            } else {
                let status = if is_disabled { Status::Informational } else { Status::Critical };
                let message = format!(
                    "The CRL has used {percent}% of its lifetime, which ends on {}. Rotate it.",
                    date(end)
                );
                survey.report(status, &path, &message);
            }
        }
    }
    Ok(())
}

/// `None` for an issuer without a CRL, such as one without a key.
async fn read_crl(survey: &mut Survey, path: &str) -> Result<Option<Crl>, Failure> {
    let data = match survey.read(path).await {
        Err(failure) if failure.reason() == Some(Reason::MissingCrl) => return Ok(None),
        other => other?.unwrap_or_default(),
    };
    let crl =
        data["crl"].as_str().filter(|pem| !pem.is_empty()).map(|pem| Crl::parse(pem.as_bytes()));
    crl.transpose().map_err(|error| Failure::local(format!("cannot read {path}: {error}")))
}

pub(super) async fn root_keys(survey: &mut Survey) -> Result<(), Failure> {
    for path in survey.roots().into_keys() {
        let issuer = survey.read(&path).await?.unwrap_or_default();
        if issuer["key_id"].as_str().is_some_and(|id| !id.is_empty()) {
            let message =
                "The root's key is stored in the mount. Consider an offline root or an HSM.";
            survey.report(Status::Informational, &path, message);
        }
    }
    Ok(())
}

pub(super) async fn leaves_of_roots(
    survey: &mut Survey,
    settings: &Settings,
) -> Result<(), Failure> {
    let (mut roots, mut left) = (survey.roots(), settings.number("certs_to_fetch", 100_000)?);
    let Some(serials) = survey.list("certs").await?.filter(|_| !roots.is_empty()) else {
        return Ok(());
    };
    for serial in serials {
        if left == 0 || roots.is_empty() {
            break;
        }
        let path = format!("cert/{serial}");
        let Some(data) = survey.read(&path).await?.filter(|data| !data.is_null()) else { continue };
        let leaf = certificate(&data, &path)?;
        if leaf.is_ca() {
            continue;
        }
        left -= 1;
        for (root, _) in roots.extract_if(.., |_, root| leaf.is_signed_by(root)) {
            let message = format!(
                "The root has issued the leaf certificate {serial}. Issue from an intermediate CA, which is easier to replace."
            );
            survey.report(Status::Warning, &root, &message);
        }
    }
    survey.otherwise_ok("certs", "No root has issued a leaf certificate.");
    Ok(())
}

fn date(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|it| jiff::Timestamp::from_second(it).ok());
    time.unwrap_or(jiff::Timestamp::MAX).strftime("%F").to_string()
}
