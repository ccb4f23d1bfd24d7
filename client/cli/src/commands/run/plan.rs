//! Which variables a command gets, and which source of each one wins.

use std::collections::{BTreeMap, BTreeSet};

use conclave_references::Scope;
use conclave_workstation::can_divert_token;
use serde::{Deserialize, Serialize};

use super::reference::{Delivery, Reference};
use super::secrets::Secrets;
use crate::Failure;
use crate::commands::references::{self, Targets};
use crate::terminal::warn;

pub(super) struct Plan {
    /// A later one wins. The project's secret is the first.
    pub(super) references: Vec<Reference>,
    pub(super) scope: Option<Scope>,
    /// From the project's file of personal overrides.
    pub(super) overrides: BTreeMap<String, String>,
}

/// What was read from the cluster.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Values {
    pub(super) variables: BTreeMap<String, (Delivery, String)>,
    /// The values that references have inserted, which are also masked on their own.
    pub(super) parts: BTreeSet<String>,
    /// The secrets that were read.
    pub(super) paths: BTreeSet<String>,
}

impl Plan {
    pub(super) async fn read(&self, secrets: &mut Secrets) -> Result<Values, Failure> {
        let (mut values, mut targets) = (Values::default(), Targets::default());
        for reference in &self.references {
            let Reference { path, field, delivery, .. } = reference;
            let mut fields = Box::pin(secrets.read(reference)).await?.clone();
            if let Some(scope) = &self.scope {
                fields = targets
                    .resolve(&secrets.client, scope, path, &fields, field.as_deref())
                    .await?;
            }
            for (name, value) in reference.select(&fields)? {
                if *delivery != Delivery::File {
                    conclave_dotenv::check_variable(&name, &value).map_err(Failure::local)?;
                }
                if secrets.token.as_ref() == Some(&value) && path.contains("auth/") {
                    warn(&format!("{name} gives the command your token, from {path}"));
                } else if *delivery != Delivery::Default
                    && field.is_none()
                    && can_divert_token(&name)
                {
                    warn(&format!("{path} sets {name}, which could send your token elsewhere"));
                }
                values.variables.insert(name, (*delivery, value));
            }
            values.paths.insert(path.clone());
        }
        values.paths.extend(targets.secrets.into_keys());
        Ok(Values { parts: targets.values, ..values })
    }

    /// Lets the inherited variables, and then the overrides, win over the project's secret. Returns
    /// warnings.
    pub(super) fn apply_overrides(&self, values: &mut Values) -> Vec<String> {
        let (mut warnings, mut inherited) = (Vec::new(), Vec::new());
        let mut hidden = Vec::new();
        for (name, value) in &self.overrides {
            if values.variables.get(name).is_none_or(|it| it.0 == Delivery::Default) {
                let old = values.variables.insert(name.clone(), (Delivery::Default, value.clone()));
                hidden.extend(old.filter(|old| old.1 != *value).map(|_| name.as_str()));
            }
        }
        values.variables.retain(|name, (delivery, value)| {
            match std::env::var_os(name) {
                _ if *delivery != Delivery::Default => return true,
                Some(own) if own == **value => return true,
                Some(_) => inherited.push(name.clone()),
                None if can_divert_token(name) => warnings.push(format!(
                    "{name} is skipped, because it could send your token elsewhere; pass it with -e ENV -env PATH#{name}"
                )),
                None => return true,
            }
            false
        });
        if !hidden.is_empty() {
            warnings.push(format!("your .conclave.*.env file overrides {}", hidden.join(", ")));
        }
        if !inherited.is_empty() {
            warnings.push(format!("your shell's variables override {}", inherited.join(", ")));
        }
        let all = values.variables.iter().map(|(name, (_, value))| (name, value.as_str()));
        warnings.extend(references::unresolved(all).filter(|_| self.scope.is_none()));
        warnings
    }
}
