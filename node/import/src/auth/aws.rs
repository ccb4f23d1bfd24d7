//! The `aws` auth method.
//!
//! ```text
//! config/client  config/identity  config/sts/ACCOUNT  config/certificate/NAME  config/tidy/LIST
//! role/NAME  whitelist/identity/INSTANCE  blacklist/roletag/BASE64(TAG)
//! ```

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use conclave_aws::import::{self, ListEntry};
use serde_json::json;

use super::token_fields::role_body;
use crate::grants::Login;
use crate::providers::{add_metadata_selection, name_role, write_config};
use crate::{Error, Fields, Kind, Mount, Result, Rule};

pub(super) const KIND: Kind = Kind::new(import).with_login(login);

fn import(mount: &Mount) -> Result {
    let source = &mount.source;
    let has_client = write_config(mount, "config/client", CLIENT)?;
    source.one("config/identity", |config| {
        let mut body = config.body(&[Rule::NonZero(&["iam_alias", "ec2_alias"])])?;
        add_metadata_selection(config, "iam", &mut body)?;
        add_metadata_selection(config, "ec2", &mut body)?;
        mount.write("config/identity", &body)
    })?;
    for (directory, rule) in SETTINGS {
        source.each(directory, |name, settings| {
            mount.write(&format!("{directory}{name}"), &settings.body(&[rule])?)
        })?;
    }
    source.discard("config/version", "format markers");
    let has_lists = lists(mount)?;
    source.each("role/", |name, fields| {
        // Without them, a role would admit logins that Vault refuses.
        if !has_client || (!has_lists && fields.text("auth_type")? != "iam") {
            return Err(Error::manual(UNPROTECTED));
        }
        role(mount, name, fields)
    })
}

/// Imports the access list and the deny list. Returns whether both are complete.
fn lists(mount: &Mount) -> Result<bool> {
    let source = &mount.source;
    let mut missing = source.keys(ACCESS_LIST).chain(source.keys(DENY_LIST)).count();
    source.each(ACCESS_LIST, |instance_id, entry| {
        source.report_as(&format!("identity-accesslist/{instance_id}"));
        let (instance_id, entry) = (instance_id.to_owned(), list_entry(entry)?);
        mount.store(move |cx| import::allow_instance(cx, &instance_id, &entry))?;
        missing -= 1;
        Ok(())
    })?;
    source.each(DENY_LIST, |encoded, entry| {
        source.report_as("roletag-denylist/");
        let tag = STANDARD.decode(encoded).ok().and_then(|tag| String::from_utf8(tag).ok());
        let tag = tag.ok_or_else(|| Error::failed("a denied role tag has an unknown format"))?;
        let entry = list_entry(entry)?;
        mount.store(move |cx| import::deny_tag(cx, &tag, &entry))?;
        missing -= 1;
        Ok(())
    })?;
    Ok(missing == 0)
}

/// Before version 1 a role had single values instead of lists. Before version 2 it matched the ARNs
/// of an instance's role and profile by prefix.
fn role(mount: &Mount, name: &str, role: &Fields) -> Result {
    let (version, mut body) = (role.get::<u32>("version")?, role_body(role, ROLE)?);
    if version > ROLE_VERSION {
        return Err(role.malformed("version"));
    }
    if !role.is_set("auth_type") {
        body["auth_type"] = json!("ec2");
    }
    for field in BOUNDS {
        let mut values = list(role, field)?;
        if version < 2 && [ROLE_ARN, PROFILE_ARN].contains(&field) {
            values.iter_mut().for_each(|arn| arn.push('*'));
        }
        body[field] = values.into();
    }
    if version == 0 && role.text(ROLE_ARN)?.contains(":instance-profile/") {
        body[PROFILE_ARN] = std::mem::replace(&mut body[ROLE_ARN], json!([]));
    }
    let principal_ids = list(role, "bound_iam_principal_id")?;
    let (role_id, tag_key) = (role.text("role_id")?, role.text("hmac_key")?);
    mount.refuse_unread_restrictions(role)?;
    mount.store_object(&format!("role/{}", name.to_lowercase()), &body, move |cx| {
        import::auth_role(cx, &role_id, &principal_ids, &tag_key)
    })?;
    if body["auth_type"] == "ec2" && mount.source.keys("config/certificate/").next().is_none() {
        mount.source.note(NO_CERTIFICATES);
    }
    Ok(())
}

/// The list `FIELD_list`, or the single value `FIELD`.
fn list(role: &Fields, field: &str) -> Result<Vec<String>> {
    let mut values: Vec<String> = role.get(&format!("{field}_list"))?;
    values.extend(Some(role.text(field)?).filter(|value| !value.is_empty()));
    Ok(values)
}

fn list_entry(stored: &Fields) -> Result<ListEntry> {
    stored.ignore(&["last_updated_time"]);
    let mut entry = ListEntry::default();
    entry.role = stored.text("role")?;
    entry.client_nonce = stored.text("client_nonce")?;
    entry.pending_time = stored.text("pending_time")?;
    entry.disallow_reauthentication = stored.flag("disallow_reauthentication")?;
    entry.created_ms = stored.time_ms("creation_time")?;
    entry.expires_ms = stored.time_ms("expiration_time")?;
    Ok(entry)
}

/// Older versions kept the caller in the token's metadata instead of its internal data.
fn login(_: &Mount, login: &mut Login<'_>) -> Result {
    name_role(login, "role_name")?;
    let fact = |name: &str| -> Result<String> {
        let internal = Some(login.internal.text(name)?).filter(|value| !value.is_empty());
        Ok(internal.or_else(|| login.metadata.get(name).cloned()).unwrap_or_default())
    };
    let private = match fact("instance_id")?.as_str() {
        "" => {
            let (arn, unique_id) = (fact("canonical_arn")?, fact("client_user_id")?);
            import::iam_login(&arn, &unique_id, &fact("inferred_entity_id")?)?
        }
        instance_id => import::ec2_login(&fact("account_id")?, &fact("region")?, instance_id),
    };
    login.private = private.into();
    Ok(())
}

const CLIENT: &[Rule] = &[
    Rule::Same(&["max_retries"]),
    Rule::NonZero(&[
        "access_key",
        "secret_key",
        "role_arn",
        "endpoint",
        "iam_endpoint",
        "sts_endpoint",
        "sts_region",
        "use_sts_region_from_client",
        "iam_server_id_header_value",
        "allowed_sts_header_values",
    ]),
];

/// The directories whose records have the path and the fields of their request.
const SETTINGS: [(&str, Rule); 3] = [
    ("config/certificate/", Rule::NonZero(&["aws_public_cert", "type"])),
    ("config/sts/", Rule::NonZero(&["sts_role", "external_id"])),
    ("config/tidy/", Rule::Same(&["safety_buffer", "disable_periodic_tidy"])),
];

const ROLE: &[Rule] = &[
    Rule::NonZero(&["auth_type", "inferred_entity_type", "inferred_aws_region", "role_tag"]),
    Rule::Flags(&[
        "resolve_aws_unique_ids",
        "allow_instance_migration",
        "disallow_reauthentication",
    ]),
];

const ACCESS_LIST: &str = "whitelist/identity/";
const DENY_LIST: &str = "blacklist/roletag/";

const ROLE_VERSION: u32 = 3;
const ROLE_ARN: &str = "bound_iam_role_arn";
const PROFILE_ARN: &str = "bound_iam_instance_profile_arn";

const BOUNDS: [&str; 9] = [
    "bound_account_id",
    "bound_ami_id",
    "bound_ec2_instance_id",
    "bound_iam_principal_arn",
    "bound_region",
    "bound_subnet_id",
    "bound_vpc_id",
    PROFILE_ARN,
    ROLE_ARN,
];

const NO_CERTIFICATES: &str = "imported, but Conclave has none of AWS's certificates built in; \
                               register those of your regions at config/certificate/NAME before \
                               instances log in";

const UNPROTECTED: &str = "not imported, because config/client or an entry of the access list or \
                           deny list was not; correct that in Vault, and take another snapshot";
