//! The two commands that this crate implements.

/// The command that reads a configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// `conclave agent`.
    Agent,
    /// `conclave proxy`, which has no templates and no child process.
    Proxy,
}

impl Mode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Agent => "agent",
            Self::Proxy => "proxy",
        }
    }
}
