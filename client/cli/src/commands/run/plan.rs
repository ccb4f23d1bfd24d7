//! Which variables a command gets, and which source of each one wins.

use std::collections::{BTreeMap, BTreeSet};

use conclave_references::Scope;
use conclave_sdk::internal::has_safeguards;
use conclave_workstation::can_divert_token;
use conclave_workstation::internal::can_run_code;
use serde::{Deserialize, Serialize};

use super::overrides::Overrides;
use super::reference::{Delivery, Reference};
use super::secrets::Secrets;
use crate::Failure;
use crate::commands::references::{self, Targets};
use crate::terminal::warn;

pub(super) struct Plan {
    /// A later one wins. The project's secret is the first.
    pub(super) references: Vec<Reference>,
    pub(super) scope: Option<Scope>,
    pub(super) overrides: Overrides,
    /// Whether the safeguards apply, whatever the cluster's setting is.
    pub(super) is_strict: bool,
}

/// What was read from the cluster.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Values {
    pub(super) variables: BTreeMap<String, (Delivery, String)>,
    /// The values that references have inserted, which are also masked on their own.
    pub(super) parts: BTreeSet<String>,
    /// The secrets that were read.
    pub(super) paths: BTreeSet<String>,
    /// The variables that run code and come from a whole secret in a flag, each with that secret.
    #[serde(default)]
    unnamed: BTreeMap<String, String>,
    /// The cluster's setting `safeguards`. It is read only if it can matter.
    #[serde(default)]
    has_safeguards: bool,
}

impl Plan {
    /// Reads the values. If they are for an offline copy, it always reads the setting `safeguards`,
    /// because the override file can change before the copy is used.
    pub(super) async fn read(
        &self,
        secrets: &mut Secrets,
        is_for_copy: bool,
    ) -> Result<Values, Failure> {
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
                }
                let is_named =
                    field.is_some() || self.references.iter().any(|it| it.names(path, &name));
                if *delivery != Delivery::Default && !is_named && can_run_code(&name) {
                    values.unnamed.insert(name.clone(), path.clone());
                } else {
                    values.unnamed.remove(&name);
                }
                values.variables.insert(name, (*delivery, value));
            }
            values.paths.insert(path.clone());
        }
        values.paths.extend(targets.secrets.into_keys());
        let has_risks = !self.risks(&values).is_empty()
            || values.variables.iter().any(|(name, (delivery, _))| {
                *delivery == Delivery::Default && can_run_code(name) && !can_divert_token(name)
            });
        if is_for_copy || (has_risks && !self.is_strict) {
            values.has_safeguards = Box::pin(has_safeguards(&secrets.client)).await?;
        }
        Ok(Values { parts: targets.values, ..values })
    }

    /// The reasons for which the safeguards do not start the command.
    fn risks(&self, values: &Values) -> Vec<String> {
        let unnamed = values.unnamed.iter().map(|(name, path)| {
            let is_file = values.variables.get(name).is_some_and(|it| it.0 == Delivery::File);
            format!(
                "{path} sets {name}, which could send your token elsewhere or run code; if you \
                 expect it, add -{} {path}#{name}",
                if is_file { "file" } else { "env" }
            )
        });
        self.overrides.risks.iter().cloned().chain(unnamed).collect()
    }

    /// Lets the inherited variables, and then the overrides, win over the project's secret. Returns
    /// warnings, or what the safeguards refuse.
    pub(super) fn apply_overrides(&self, values: &mut Values) -> Result<Vec<String>, Failure> {
        let (mut warnings, is_strict) =
            (self.risks(values), self.is_strict || values.has_safeguards);
        if is_strict && !warnings.is_empty() {
            return Err(Failure::local(format!("refused by safeguards: {}", warnings.join("\n"))));
        }
        let (mut hidden, mut inherited) = (Vec::new(), Vec::new());
        for (name, value) in &self.overrides.variables {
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
                None if !can_run_code(name) || self.overrides.variables.contains_key(name) => {
                    return true;
                }
                None if is_strict => warnings.push(format!(
                    "{name} is skipped, because it could run code; pass it with -e ENV -env PATH#{name}"
                )),
                None => {
                    warnings.push(format!(
                        "the project's secret sets {name}, which could run code; if you expect it, add -e ENV -env PATH#{name}"
                    ));
                    return true;
                }
            }
            false
        });
        if !hidden.is_empty() {
            let owner = if self.overrides.is_personal { "your" } else { "the repository's" };
            warnings.push(format!("{owner} .conclave.*.env file overrides {}", hidden.join(", ")));
        }
        if !inherited.is_empty() {
            warnings.push(format!("your shell's variables override {}", inherited.join(", ")));
        }
        let all = values.variables.iter().map(|(name, (_, value))| (name, value.as_str()));
        warnings.extend(references::unresolved(all).filter(|_| self.scope.is_none()));
        Ok(warnings)
    }
}
