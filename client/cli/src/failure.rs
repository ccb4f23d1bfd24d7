//! Command failures, with their exit codes and messages.

use conclave_sdk::{Error, ErrorCode, Operation};

use super::Context;
use crate::answer::Answer;
use crate::numbers;
use crate::output::Output;
use crate::style::Style;

/// Why a command did not complete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// An error in the flags, the input or a local file.
    #[error("{0}")]
    Local(String),
    /// An error from the cluster or the network.
    #[error("{0}")]
    Server(String),
    /// A failed request to an API path.
    #[error(transparent)]
    Api(Box<ApiFailure>),
    /// The request was not sent, because of `-output-curl-string` or `-output-policy`. This is the
    /// text to print instead.
    #[error("{0}")]
    Shown(String),
}

/// A request and its error.
#[derive(Debug, thiserror::Error)]
#[error("{}{}", doing_prefix(.doing), in_words(.error))]
pub(crate) struct ApiFailure {
    /// Such as `reading secret/a`.
    pub(crate) doing: String,
    pub(crate) operation: Operation,
    pub(crate) url: String,
    #[source]
    pub(crate) error: Error,
}

impl Failure {
    pub(crate) fn local(message: String) -> Self {
        Self::Local(message)
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Shown(_) => crate::EXIT_GOOD,
            Self::Local(_) => crate::EXIT_LOCAL,
            Self::Server(_) => crate::EXIT_SERVER,
            Self::Api(api) if api.error.is_remote() => crate::EXIT_SERVER,
            Self::Api(_) => crate::EXIT_LOCAL,
        }
    }

    /// The text for standard error.
    pub(crate) fn told(&self, style: Style) -> String {
        match (style, self) {
            (Style::Conclave, failure) => format!("error: {failure}\n"),
            (_, Self::Api(api)) => api.as_scripts_know_it(),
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

    /// Adds the wrapping token to the failure of a request that awaits approval. A table goes to
    /// standard error, so that no script takes it for the secret.
    pub(crate) fn show_held(self, context: &Context) -> Result<Output, Self> {
        let Self::Api(api) = &self else { return Err(self) };
        let Error::Held { wrap_info, .. } = &api.error else { return Err(self) };
        let wrap_info = serde_json::from_slice(wrap_info.as_bytes()).ok();
        let format = context.format()?;
        let mut output = Answer { wrap_info, ..Answer::default() }.show(format, None)?;
        output.notes = self.told(context.style);
        if format.is_table() {
            output.notes += "After the approval, `conclave unwrap WRAPPING_TOKEN` runs it.\n\n";
            output.notes += &std::mem::take(&mut output.text);
        }
        Ok(output.with_code(self.exit_code()))
    }

    /// Converts a 404 with a body to the response that it is over HTTP. Its message becomes a
    /// warning.
    pub(crate) fn as_answer(&self) -> Option<Answer> {
        let Self::Api(api) = self else { return None };
        let Error::Refused { code: ErrorCode::NotFound, message, data } = &api.error else {
            return None;
        };
        let data = numbers::parse(data.as_ref()?.as_bytes()).ok()?;
        let warnings =
            Vec::from_iter((message != ErrorCode::NOTHING_THERE).then(|| message.clone()));
        Some(Answer { data, warnings, is_absent: true, ..Answer::default() })
    }
}

impl ApiFailure {
    /// The error format of Vault's CLI, which scripts search for `Code: 403` and the message.
    fn as_scripts_know_it(&self) -> String {
        let Self { doing, operation, url, error } = self;
        match error {
            Error::Refused { code, message, .. } => {
                let (method, status) = (method(*operation), code.http_status());
                let text = if *code == ErrorCode::NotFound && message == ErrorCode::NOTHING_THERE {
                    String::new()
                } else {
                    format!("\n* {message}")
                };
                format!(
                    "Error {doing}: Error making API request.\n\nURL: {method} {url}\n\
                     Code: {status}. Errors:\n{text}\n"
                )
            }
            other => format!("Error {doing}: {other}\n"),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let message = in_words(&error);
        if error.is_remote() { Self::Server(message) } else { Self::Local(message) }
    }
}

fn in_words(error: &Error) -> String {
    let message = error.to_string();
    // This message is fixed by Vault's clients and contains no advice.
    if error.code() == Some(ErrorCode::Sealed) && message == "Vault is sealed" {
        return format!("{message}; {}", error.advice());
    }
    message
}

fn doing_prefix(doing: &str) -> String {
    if doing.is_empty() { String::new() } else { format!("{doing}: ") }
}

pub(super) fn method(operation: Operation) -> &'static str {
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

    fn api(error: Error) -> Failure {
        Failure::Api(Box::new(ApiFailure {
            doing: "reading secret/data/a".into(),
            operation: Operation::Read,
            url: "https://127.0.0.1:8200/v1/secret/data/a".into(),
            error,
        }))
    }

    #[test]
    fn whose_fault_decides_the_exit_code() {
        let config = Error::Config { message: "m".into() };
        assert_eq!(Failure::from(config.clone()).exit_code(), crate::EXIT_LOCAL);
        assert_eq!(api(config).exit_code(), crate::EXIT_LOCAL);
        let code = ErrorCode::PermissionDenied;
        let refused = Error::Refused { code, message: "m".into(), data: None };
        assert_eq!(Failure::from(refused.clone()).exit_code(), crate::EXIT_SERVER);
        assert_eq!(api(refused).exit_code(), crate::EXIT_SERVER);
        let unreachable = Error::Unreachable { attempts: 1, message: "m".into() };
        assert_eq!(Failure::from(unreachable).exit_code(), crate::EXIT_SERVER);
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
    fn refusals_have_the_shape_of_the_name_that_was_called() {
        let code = ErrorCode::PermissionDenied;
        let refused = api(Error::Refused { code, message: "permission denied".into(), data: None });
        let expected = "error: reading secret/data/a: permission denied\n";
        assert_eq!(refused.told(Style::Conclave), expected);
        crate::golden::check("output/refused-vault.txt", &refused.told(Style::Vault));
        let code = ErrorCode::NotFound;
        let absent =
            api(Error::Refused { code, message: ErrorCode::NOTHING_THERE.into(), data: None });
        crate::golden::check("output/absent-vault.txt", &absent.told(Style::Bao));
    }
}
