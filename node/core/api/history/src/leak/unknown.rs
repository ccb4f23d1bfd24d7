//! Why a report may lack something.

use serde::Serialize;

/// A reason for which a report is not complete.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Unknown {
    HistoryGap,
    #[serde(rename = "unknown_origin")]
    Origin,
    NamespaceSkipped,
    NamespacePurged,
    CopiesEvicted,
    Authority,
    ChangedLogin,
    Pending,
    Paused,
}

#[derive(Serialize)]
pub(super) struct UnknownView {
    reason: Unknown,
    message: &'static str,
}

impl Unknown {
    pub(super) fn view(self) -> UnknownView {
        let message = match self {
            Self::HistoryGap => {
                "The history does not cover the whole time. Search the audit log for reads, changes \
                 and credentials that are not stored."
            }
            Self::Origin => {
                "Credentials that were imported, or issued by an older version, are of unknown \
                 origin and were not revoked."
            }
            Self::NamespaceSkipped => {
                "Child namespaces that are sealed or closed to you were not searched."
            }
            Self::NamespacePurged => "A child namespace was purged with its history.",
            Self::CopiesEvicted => {
                "The history's size limit has removed the records of copied secrets."
            }
            Self::Authority => {
                "The leak obtained a CA certificate. What that CA signed cannot be traced."
            }
            Self::ChangedLogin => {
                "Someone logged in with a user or role that the leak had changed."
            }
            Self::Pending => "An external system has not confirmed a revocation.",
            Self::Paused => "The cluster is paused, so leases are not revoked until it resumes.",
        };
        UnknownView { reason: self, message }
    }
}
