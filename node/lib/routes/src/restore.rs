//! The options and the outcome of a restore. Its body is the backup, so the options are in the query.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::lost_writes::Finding;

/// The feature level from which a restore merges the state that it replaces, and takes other options
/// than `resume`.
pub const FEATURE_LEVEL: u32 = 7;

/// The query of a restore or of its preview.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// Run revocations, rotations and scheduled backups afterwards.
    pub resume: bool,
    /// Mark the cluster for good as a drill, which calls no external system and cannot be resumed.
    pub drill: bool,
    /// Repeat the removals of access that were made after the backup.
    pub repeat_removals: bool,
    /// The paths, and their parents, whose removals are not repeated.
    pub except: Vec<String>,
    /// Whether the current seal and shares stay. The default is the cluster setting `safeguards`.
    pub keep_seal: Option<bool>,
    /// Neither keep nor merge the state that the restore replaces.
    pub discard_replaced: bool,
}

impl Options {
    /// Parses a query. The error names the parameter that is wrong.
    pub fn from_query(query: &BTreeMap<String, String>) -> Result<Self, String> {
        let flag = |name: &str| match query.get(name).map(|it| it.to_ascii_lowercase()).as_deref() {
            None => Ok(None),
            Some("false" | "0") => Ok(Some(false)),
            Some("true" | "1") => Ok(Some(true)),
            Some(_) => Err(format!("the parameter {name} must be true or false")),
        };
        let except = query.get("except").into_iter().flat_map(|list| list.split(','));
        let options = Self {
            resume: flag("resume")? == Some(true),
            drill: flag("drill")? == Some(true),
            repeat_removals: flag("repeat_removals")? == Some(true),
            except: except.map(str::to_owned).collect(),
            keep_seal: flag("keep_seal")?,
            discard_replaced: flag("discard_replaced")? == Some(true),
        };
        if options.drill && options.resume {
            return Err("drill cannot be used with resume".into());
        }
        if !options.except.is_empty() && !options.repeat_removals {
            return Err("the parameter except needs repeat_removals".into());
        }
        if options.discard_replaced && options.needs_merge() {
            return Err("discard_replaced cannot be used with repeat_removals or keep_seal".into());
        }
        Ok(options)
    }

    /// Builds the query. It omits defaults, so that an older leader gets only what it knows.
    pub fn to_query(&self) -> BTreeMap<String, String> {
        let flags = [
            ("resume", self.resume.then_some(true)),
            ("drill", self.drill.then_some(true)),
            ("repeat_removals", self.repeat_removals.then_some(true)),
            ("keep_seal", self.keep_seal),
            ("discard_replaced", self.discard_replaced.then_some(true)),
        ];
        let flags = flags.into_iter().filter_map(|(name, it)| Some((name, it?.to_string())));
        let except = (!self.except.is_empty()).then(|| ("except", self.except.join(",")));
        flags.chain(except).map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Whether an option is set that a server below [`FEATURE_LEVEL`] would ignore.
    pub fn needs_feature_level(&self) -> bool {
        *self != Self { resume: self.resume, ..Self::default() }
    }

    /// Whether an option is set that works only if the replaced state is merged.
    pub fn needs_merge(&self) -> bool {
        self.repeat_removals || self.keep_seal == Some(true)
    }
}

/// What a restore did, or would do.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Outcome {
    /// The cluster's epoch after the call.
    pub epoch: u64,
    /// Whether the cluster is paused after the restore.
    pub paused: bool,
    /// The later changes by kind, if the cluster's own backup is restored without a merge.
    pub undone: BTreeMap<String, Undone>,
    /// Where the replaced state is kept; `None` in a preview, or if it is not kept.
    pub replaced_state: Option<ReplacedState>,
    /// Why the replaced state cannot be kept, if it cannot.
    pub cannot_keep: Option<String>,
    /// What the merge of the replaced state has found; `None` without one.
    pub merge: Option<Merge>,
}

/// The changes of one kind that a restore undoes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Undone {
    pub count: u64,
    /// The first 1,000.
    pub names: Vec<String>,
}

/// The backup file that has the replaced state.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplacedState {
    /// The name of the node that has it.
    pub node: String,
    pub path: String,
}

/// What a restore adds to the report of lost writes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Merge {
    /// Up to 1,000 findings, the most urgent first.
    pub findings: Vec<Finding>,
    /// The number of all findings.
    pub total: u64,
    /// The number of removals of access that stay undone, and can be repeated.
    pub undone_removals: u64,
    /// Whether the cluster goes back to the earlier seal or shares of the backup.
    pub undoes_rekey: bool,
}
