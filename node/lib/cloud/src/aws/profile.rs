//! Profiles in `~/.aws/credentials` and `~/.aws/config`.

use std::collections::BTreeMap;
use std::path::Path;

use super::credentials::from_environment;
use super::{Credentials, Service, metadata, sts};
use crate::token::read_text;
use crate::{Assertion, Cloud, Error};

#[derive(Default)]
struct Profile(BTreeMap<String, String>);

/// A profile's credentials, or `None` if it sets up none.
pub(super) async fn credentials(
    cloud: &Cloud,
    file: &str,
    name: &str,
    region: &str,
) -> Result<Option<Credentials>, Error> {
    let profiles = load(cloud, file)?;
    let find = |name: &str| {
        let missing = || Error::other(format!("the AWS profile {name:?} does not exist"));
        profiles.get(name).ok_or_else(missing)
    };
    let mut profile = match cloud.setting(name, &["AWS_PROFILE"]) {
        Some(name) => find(&name)?,
        None if profiles.contains_key("default") => find("default")?,
        None => return Ok(None),
    };
    // Follow `source_profile` to credentials, then assume each role on the way back.
    let mut roles = Vec::new();
    while profile.has("source_profile") && (roles.is_empty() || !profile.has("aws_access_key_id")) {
        if roles.len() == profiles.len() {
            return Err(Error::other("the AWS profiles' source_profile settings form a cycle"));
        }
        roles.push(profile);
        profile = find(profile.get("source_profile"))?;
    }
    if profile.has("credential_source") {
        roles.push(profile);
    }
    let Some(mut credentials) = profile.own_credentials(cloud, region).await? else {
        let empty = Error::other("the source of the AWS profile has no credentials");
        return if roles.is_empty() { Ok(None) } else { Err(empty) };
    };
    while let Some(role) = roles.pop() {
        let sts = role.sts(cloud, region);
        let (arn, session) = (role.get("role_arn"), role.get("role_session_name"));
        credentials =
            sts::assume_role(&sts, &credentials, arn, session, role.get("external_id")).await?;
    }
    Ok(Some(credentials))
}

/// The region of the profile that the environment selects.
pub(super) fn region(cloud: &Cloud) -> Option<String> {
    let name = cloud.variable("AWS_PROFILE").unwrap_or_else(|| "default".to_owned());
    let Profile(mut settings) = load(cloud, "").ok()?.remove(&name)?;
    settings.remove("region").filter(|region| !region.is_empty())
}

impl Profile {
    fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    fn has(&self, key: &str) -> bool {
        !self.get(key).is_empty()
    }

    /// The STS for the profile's role. The profile's own region takes precedence.
    fn sts(&self, cloud: &Cloud, region: &str) -> Service {
        let region = if self.has("region") { self.get("region") } else { region };
        sts::for_role(cloud, self.get("role_arn"), region, "")
    }

    async fn own_credentials(
        &self,
        cloud: &Cloud,
        region: &str,
    ) -> Result<Option<Credentials>, Error> {
        if self.has("aws_access_key_id") {
            let (id, secret) = (self.get("aws_access_key_id"), self.get("aws_secret_access_key"));
            return Ok(Some(Credentials::new(id, secret, self.get("aws_session_token"))));
        }
        if self.has("web_identity_token_file") {
            let token = Assertion::File(self.get("web_identity_token_file").to_owned());
            let (arn, session) = (self.get("role_arn"), self.get("role_session_name"));
            return sts::web_identity(cloud, &self.sts(cloud, region), arn, session, &token)
                .await
                .map(Some);
        }
        if self.has("credential_process") || self.has("sso_account_id") {
            return Err(Error::other(
                "AWS profiles with SSO or credential_process are not supported; set the variables \
                 that `aws configure export-credentials --format env` prints",
            ));
        }
        match self.get("credential_source") {
            "" => Ok(None),
            "Environment" => Ok(from_environment(cloud)),
            _ => metadata::credentials(cloud).await.map(Some),
        }
    }
}

/// Merges both files. The credentials file takes precedence.
fn load(cloud: &Cloud, file: &str) -> Result<BTreeMap<String, Profile>, Error> {
    let home = cloud.setting("", &["HOME", "USERPROFILE"]);
    let existing = |variable: &str, name: &str| {
        let default = home.as_ref().map(|home| format!("{home}/.aws/{name}"));
        cloud.variable(variable).or(default).filter(|path| Path::new(path).exists())
    };
    let credentials = match file {
        "" => existing("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
        file => Some(file.to_owned()),
    };
    let mut profiles = BTreeMap::<String, Profile>::new();
    for path in existing("AWS_CONFIG_FILE", "config").into_iter().chain(credentials) {
        let (text, mut section) = (read_text(&path)?, "");
        for line in text.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';'])) {
            if let Some((name, _)) = line.strip_prefix('[').and_then(|line| line.split_once(']')) {
                section = name.trim().trim_start_matches("profile ").trim();
            } else if let Some((key, value)) = line.split_once('=') {
                let value = value.split(" #").flat_map(|value| value.split(" ;")).next();
                let Profile(settings) = profiles.entry(section.to_owned()).or_default();
                settings.insert(key.trim().to_lowercase(), value.unwrap_or("").trim().to_owned());
            }
        }
    }
    Ok(profiles)
}
