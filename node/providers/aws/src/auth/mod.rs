//! The auth method's routes.

pub(crate) mod config;
pub(crate) mod role;

mod login;

mod accounts;
pub(crate) mod principal;
mod signed_request;

pub(crate) mod access_list;
pub(crate) mod document;
mod instance;
mod pkcs7;
pub(crate) mod role_tag;
pub(crate) mod tidy;

use conclave_mount::{Router, delete, get, list, post};
use conclave_provider::rotation::{ROOT, delete_config, run, start, undone};
use conclave_provider::{delete_row, list_plural, list_rows, login_role, read_row, role_of_token};

use crate::keys::RootKey;
use config::Config;
use document::Certificate;
use role::Role;

/// The routes of a list of expiring entries.
macro_rules! list_routes {
    ($name:literal) => {
        [
            list(concat!($name, "/"), "List the entries.", access_list::list),
            get(concat!($name, "/*entry"), "Read an entry.", access_list::read),
            delete(concat!($name, "/*entry"), "Delete an entry.", access_list::delete),
            post(concat!("tidy/", $name), "Delete expired entries.", tidy::start).removes(),
            get(concat!("config/tidy/", $name), "Read the tidy settings.", tidy::read),
            post(concat!("config/tidy/", $name), "Configure periodic tidying.", tidy::write),
            delete(concat!("config/tidy/", $name), "Reset the tidy settings.", tidy::delete),
        ]
    };
}

/// The auth method of type `aws`.
pub fn auth() -> Router {
    Router::auth("aws")
        .serving([
            post("login", "Log in as an IAM principal or an EC2 instance.", login::login)
                .public()
                .concurrent(),
            get("config/client", "Read the configuration.", read_row::<Config>),
            post("config/client", "Configure access to AWS.", config::write)
                .creates("config/client"),
            delete("config/client", "Delete the configuration.", delete_config),
            post("config/rotate-root", "Rotate the mount's access key.", start::<RootKey<Config>>),
            get("config/identity", "Read the alias and metadata settings.", config::read_identity),
            post("config/identity", "Choose alias names and metadata.", config::write_identity),
            list("config/sts/", "List the accounts that have an STS role.", list_rows),
            get("config/sts/:account_id", "Read an account's STS role.", config::read_sts),
            post("config/sts/:account_id", "Set an account's STS role.", config::write_sts)
                .creates("config/sts/:account_id"),
            delete("config/sts/:account_id", "Delete an account's STS role.", delete_row),
            list("config/certificates/", "List the AWS certificates.", list_plural),
            get(
                "config/certificate/:cert_name",
                "Read an AWS certificate.",
                read_row::<Certificate>,
            ),
            post("config/certificate/:cert_name", "Trust an AWS certificate.", document::register)
                .creates("config/certificate/:cert_name"),
            delete("config/certificate/:cert_name", "Delete an AWS certificate.", delete_row),
            list("role/", "List the roles.", list_rows),
            list("roles/", "List the roles.", list_plural),
            get("role/:role", "Read a role.", read_row::<Role>).lowercase(),
            post("role/:role", "Create or update a role.", role::write).creates("role/:role"),
            delete("role/:role", "Delete a role.", delete_row),
            post("role/:role/tag", "Create a role tag.", role_tag::create).read_only().lowercase(),
            post("roletag-denylist/*entry", "Deny a role tag.", role_tag::deny),
            post("roletag-blacklist/*entry", "Deny a role tag.", role_tag::deny),
        ])
        .serving(list_routes!("identity-accesslist"))
        .serving(list_routes!("identity-whitelist"))
        .serving(list_routes!("roletag-denylist"))
        .serving(list_routes!("roletag-blacklist"))
        .job(ROOT, run::<RootKey<Config>>)
        .with_undone_changes(undone)
        .local_job("tidy/:list", tidy::run)
        .with_login_role(login_role)
        .with_token_fields(|token, rows| Ok(role_of_token::<Role>(token, rows)?.map(|r| r.token.0)))
        .on_renew_login(login::renew)
}
