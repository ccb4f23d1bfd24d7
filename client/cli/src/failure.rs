//! Command failures, with their exit codes and messages.

use conclave_sdk::{Error, ErrorCode, Operation, Reason};

use crate::{Style, exit, hint};

/// Why a command did not complete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// An error in the flags, the input or a local file.
    #[error("{0}")]
    Local(String),
    /// An error from the cluster or the network.
    #[error("{0}")]
    Server(String),
    /// Nothing is stored at this path. Scripts for Vault search for these words.
    #[error("No value found at {0}")]
    NoValue(String),
    /// A failed request to an API path.
    #[error(transparent)]
    Api(Box<ApiFailure>),
    /// The request was not sent, because of `-output-curl-string` or `-output-policy`. This is the
    /// text to print instead.
    #[error("{0}")]
    NotSent(String),
}

/// A request and its error.
#[derive(Debug, thiserror::Error)]
#[error("{}{}", action_prefix(.action), describe(.error))]
pub(crate) struct ApiFailure {
    /// Such as `reading secret/a`.
    pub(crate) action: String,
    pub(crate) operation: Operation,
    pub(crate) url: String,
    pub(crate) hint: Option<String>,
    #[source]
    pub(crate) error: Error,
}

impl Failure {
    pub(crate) fn local(message: String) -> Self {
        Self::Local(message)
    }

    pub(crate) fn no_value(path: &str) -> Self {
        Self::NoValue(path.to_owned())
    }

    /// Replaces the description of a failed request, such as `reading sys/audit`.
    pub(crate) fn during(mut self, action: &str) -> Self {
        if let Self::Api(api) = &mut self {
            action.clone_into(&mut api.action);
        }
        self
    }

    /// For a local error after which Vault's CLI exits with 2.
    pub(crate) fn remote_in_vault(self, style: Style) -> Self {
        match self {
            Self::Local(message) if style != Style::Conclave => Self::Server(message),
            other => other,
        }
    }

    pub(crate) fn exit_code(&self) -> exit::Code {
        match self {
            Self::NotSent(_) => exit::SUCCESS,
            Self::Local(_) => exit::LOCAL_ERROR,
            Self::Server(_) | Self::NoValue(_) => exit::SERVER_ERROR,
            Self::Api(api) if api.error.is_remote() => exit::SERVER_ERROR,
            Self::Api(_) => exit::LOCAL_ERROR,
        }
    }

    /// The text for standard error.
    pub(crate) fn render(&self, style: Style) -> String {
        match (style, self) {
            (Style::Conclave, failure) => match failure.hint() {
                Some(hint) => format!("error: {failure}\nhint: {hint}\n"),
                None => format!("error: {failure}\n"),
            },
            (_, Self::Api(api)) => api.in_vault_format(),
            (_, failure) => format!("{failure}\n"),
        }
    }

    /// The error code of a failed API request.
    pub(crate) fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Api(api) => api.error.code(),
            _ => None,
        }
    }

    /// The reason of a failed API request.
    pub(crate) fn reason(&self) -> Option<Reason> {
        match self {
            Self::Api(api) => api.error.reason(),
            _ => None,
        }
    }

    /// The next step after a common mistake.
    pub(crate) fn hint(&self) -> Option<String> {
        match self {
            Self::Api(api) => api.hint.clone(),
            Self::NoValue(path) => hint::for_kv_path(path),
            _ => None,
        }
    }
}

impl ApiFailure {
    /// The error format of Vault's CLI, which scripts search for `Code: 403` and the message.
    fn in_vault_format(&self) -> String {
        let Self { action, operation, url, error, .. } = self;
        match error {
            Error::Refused { code, message, .. } => {
                let request = match operation {
                    Operation::List => format!("GET {}?list=true", url.trim_end_matches('/')),
                    Operation::Write if is_posted(action) => format!("POST {url}"),
                    _ => format!("{} {url}", method(*operation)),
                };
                let status = code.http_status();
                let text = if error.reason() == Some(Reason::MissingObject) {
                    String::new()
                } else {
                    format!("\n* {message}")
                };
                format!(
                    "Error {action}: Error making API request.\n\nURL: {request}\n\
                     Code: {status}. Errors:\n{text}\n"
                )
            }
            other => format!("Error {action}: {other}\n"),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let message = describe(&error);
        if error.is_remote() { Self::Server(message) } else { Self::Local(message) }
    }
}

impl From<conclave_workstation::Error> for Failure {
    fn from(error: conclave_workstation::Error) -> Self {
        Self::Local(error.to_string())
    }
}

fn describe(error: &Error) -> String {
    match (error, error.reason()) {
        // A node's own message already has the explanation and the advice.
        (Error::OutcomeUnknown { message }, Some(Reason::UnconfirmedWrite)) => message.clone(),
        // This message is fixed by Vault's clients and contains no advice.
        (_, Some(Reason::NodeSealed)) => format!("{error}; {}", error.advice()),
        // Vault's wording, "preflight capability check", means nothing to a user.
        (_, Some(Reason::HiddenMount)) => "permission denied".into(),
        _ => error.to_string(),
    }
}

/// Whether Vault's CLI sends this write as a POST, which its errors show.
fn is_posted(action: &str) -> bool {
    let starts = ["enabling", "tuning", "moving", "creating token", "looking up token"];
    action != "enabling audit device" && starts.iter().any(|start| action.starts_with(start))
}

fn action_prefix(action: &str) -> String {
    if action.is_empty() { String::new() } else { format!("{action}: ") }
}

/// The HTTP method that Vault's CLI uses for an operation.
pub(crate) fn method(operation: Operation) -> &'static str {
    match operation {
        Operation::Read => "GET",
        Operation::Write => "PUT",
        Operation::List => "LIST",
        Operation::Delete => "DELETE",
        Operation::Patch => "PATCH",
        Operation::Scan => "SCAN",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    fn api(error: Error) -> Failure {
        Failure::Api(Box::new(ApiFailure {
            action: "reading secret/data/a".into(),
            operation: Operation::Read,
            url: "https://127.0.0.1:8200/v1/secret/data/a".into(),
            hint: None,
            error,
        }))
    }

    #[test]
    fn local_and_server_errors_have_different_exit_codes() {
        let config = Error::Config { message: "m".into() };
        assert_eq!(Failure::from(config.clone()).exit_code(), exit::LOCAL_ERROR);
        assert_eq!(api(config).exit_code(), exit::LOCAL_ERROR);
        let code = ErrorCode::PermissionDenied;
        let refused = Error::Refused { code, message: "m".into(), data: None };
        assert_eq!(Failure::from(refused.clone()).exit_code(), exit::SERVER_ERROR);
        assert_eq!(api(refused).exit_code(), exit::SERVER_ERROR);
        let unreachable = Error::Unreachable { attempts: 1, message: "m".into() };
        assert_eq!(Failure::from(unreachable).exit_code(), exit::SERVER_ERROR);
    }

    #[test]
    fn a_sealed_node_comes_with_the_next_step() {
        let refused = |message: &str| {
            let code = ErrorCode::Sealed;
            Failure::from(Error::Refused { code, message: message.into(), data: None }).to_string()
        };
        let expected = "Vault is sealed; run `conclave operator unseal` on the node";
        assert_eq!(refused("Vault is sealed"), expected);
        assert_eq!(refused("the namespace is locked"), "the namespace is locked");
    }

    #[test]
    fn an_unknown_outcome_is_explained_once() {
        for message in ["timed out", "the request may or may not have been executed; check it"] {
            let text = describe(&Error::OutcomeUnknown { message: message.into() });
            assert_eq!(text.matches("may or may not").count(), 1, "{text}");
        }
    }

    #[test]
    fn errors_have_the_format_of_the_style() {
        let code = ErrorCode::PermissionDenied;
        let refused = api(Error::Refused { code, message: "permission denied".into(), data: None });
        let expected = "error: reading secret/data/a: permission denied\n";
        assert_eq!(refused.render(Style::Conclave), expected);
        golden("output/refused-vault.txt", &refused.render(Style::Vault));
        let code = ErrorCode::NotFound;
        let absent =
            api(Error::Refused { code, message: ErrorCode::NOTHING_THERE.into(), data: None });
        golden("output/absent-vault.txt", &absent.render(Style::Bao));
    }
}
