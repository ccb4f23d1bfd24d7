//! `conclave profile`.

use clap::Subcommand;
use conclave_workstation::Profiles;
use serde_json::json;

use crate::{Context, Failure, Output, output};

#[derive(Debug, Subcommand)]
pub(crate) enum Profile {
    /// List the profiles; * marks the current one
    List,
    /// Make a profile the current one
    Use {
        /// Name of the profile
        name: String,
    },
    /// Forget a profile that is logged out
    Remove {
        /// Name of the profile
        name: String,
    },
}

impl Profile {
    pub(crate) fn run(&self, context: &Context) -> Result<Output, Failure> {
        let (format, directory) = (context.format()?, context.config_directory()?);
        match self {
            Self::List => list(context, &Profiles::load(&directory)?),
            Self::Use { name } => {
                let server = context.of_profile(name)?.node_address()?;
                Profiles::update(&directory, |all| all.current = Some(name.clone()))?;
                let message = format!("The current profile is {name}, for {server}");
                Ok(Output::message(format, &message).with_notes(&overrides(context, name)))
            }
            Self::Remove { name } => {
                if context.of_profile(name)?.stored_token()?.is_some() {
                    let advice = format!("run `conclave logout -profile={name}` first");
                    return Err(Failure::local(format!("{name} is logged in; {advice}")));
                }
                Profiles::update(&directory, |all| {
                    all.profiles.remove(name);
                    all.current.take_if(|current| current == name);
                })?;
                Ok(Output::message(format, &format!("Removed the profile {name}")))
            }
        }
    }
}

/// A warning if a variable keeps later commands from using the current profile, `name`.
pub(super) fn overrides(context: &Context, name: &str) -> String {
    let environment = context.environment();
    let is_other = environment.plain("CONCLAVE_PROFILE").is_some_and(|other| other != name);
    let variable = environment.name_of("ADDR").or(is_other.then(|| "CONCLAVE_PROFILE".into()));
    variable
        .map_or_else(String::new, |it| format!("warning: {it} is set, and overrides the profile\n"))
}

fn list(context: &Context, all: &Profiles) -> Result<Output, Failure> {
    let (format, mut rows, mut document) = (context.format()?, Vec::new(), json!({}));
    for (name, it) in &all.profiles {
        let (is_current, user) = (all.current.as_ref() == Some(name), &it.sign_in.username);
        document[name] = json!({
            "current": is_current, "addresses": it.addresses, "members": it.members,
            "namespace": it.namespace, "method": it.sign_in.method, "username": user,
        });
        let name = format!("{name}{}", if is_current { " *" } else { "" });
        rows.push(vec![name, it.addresses.join(","), it.namespace.clone(), user.clone()]);
    }
    Ok(if !format.is_table() {
        Output::document(format, &document)
    } else if rows.is_empty() {
        Output::silent().with_notes("No profiles; `conclave login -address=URL` creates one.\n")
    } else {
        Output::new(output::table(&["Name", "Server", "Namespace", "User"], &rows))
    })
}
