//! The differences between secrets engines and auth methods.

use crate::{Failure, path};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Secrets,
    Auth,
}

impl Kind {
    /// The API path of the mount table.
    pub(super) fn table(self) -> &'static str {
        match self {
            Self::Secrets => "sys/mounts",
            Self::Auth => "sys/auth",
        }
    }

    /// The kind's name in messages, with its article.
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Secrets => "the secrets engine",
            Self::Auth => "the auth method",
        }
    }

    /// The noun without its article.
    pub(super) fn name(self) -> &'static str {
        self.noun().trim_start_matches("the ")
    }

    /// Normalizes a mount path. An auth method's may have the prefix `auth/`.
    pub(super) fn mount(self, argument: &str) -> Result<String, Failure> {
        let mount = path::clean(argument)?;
        match self {
            Self::Secrets => Ok(mount),
            Self::Auth => {
                let below = [mount.as_str(), "/"].concat();
                path::clean(below.strip_prefix("auth/").unwrap_or(&mount))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_auth_method_may_be_named_with_its_prefix() {
        assert_eq!(Kind::Auth.mount("auth/userpass/").ok().as_deref(), Some("userpass"));
        assert_eq!(Kind::Auth.mount("userpass").ok().as_deref(), Some("userpass"));
        assert_eq!(Kind::Secrets.mount("auth/x").ok().as_deref(), Some("auth/x"));
        assert!(Kind::Auth.mount("auth/").is_err());
    }
}
