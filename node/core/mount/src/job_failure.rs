//! How a job appears in responses and logs.

use schemars::JsonSchema;
use serde::Serialize;

use crate::effects::Detail;
use crate::{Context, EngineError, format_time};

/// Why a job's last run failed. Flatten it into the response for the role that the job rotates.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct JobFailure {
    /// Why the last rotation failed. It is absent once a rotation has succeeded.
    pub last_error: String,
    /// When it failed.
    pub last_error_time: String,
}

impl JobFailure {
    /// A failure at a wall time in Unix milliseconds.
    pub fn new(message: String, wall_ms: u64) -> Self {
        Self { last_error: message, last_error_time: format_time(wall_ms) }
    }
}

impl Context<'_> {
    /// The last error of a scheduled job, unless it has succeeded since.
    ///
    /// # Errors
    /// As a read.
    pub fn job_failure(&mut self, job: &str) -> Result<Option<JobFailure>, EngineError> {
        self.backend.host().job_failure(job)
    }

    /// Reports that the running job has replaced the password or key of `object`. See
    /// [`Detail::Rotation`].
    pub fn note_rotation(&mut self, object: impl Into<String>) {
        self.backend.host().note(Detail::Rotation(object.into()));
    }

    /// Names the running job in logs and metrics, if its own name does not identify its role.
    pub fn set_job_label(&mut self, label: &str) {
        self.backend.host().set_job_label(label);
    }
}
