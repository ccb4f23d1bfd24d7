//! The report and the values of the writes that a forced promotion lost.

use conclave_routes::Call;
use conclave_routes::fields::Boolean;
use conclave_routes::lost_writes::{
    self as routes, AcknowledgeRequest, ListRequest, ReportRequest, RestoreRequest, Selection,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::error::Error;
use crate::logical::{LogicalResponse, Operation};
use crate::operator::Operator;

/// Names a value that a forced promotion lost.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct LostValue {
    /// Distinguishes the values of one path, and sorts from oldest to newest.
    pub id: String,
    /// Its path in the namespace. That of a KV secret has no `data/`.
    pub path: String,
    /// Its kind, such as `policy`.
    pub kind: String,
    /// The version that a secret had in the old cluster.
    pub version: Option<u64>,
}

impl Operator {
    /// Returns the response of `sys/storage/raft/region/lost-writes`, with the findings of all pages.
    pub async fn lost_writes(&self) -> Result<Value, Error> {
        let logical = self.client.logical();
        let mut all =
            logical.call_typed(&routes::READ.call(&[], &ReportRequest::default())).await?;
        while let Some(next) = all.next.take().filter(|next| !next.is_empty()) {
            let request = ReportRequest { after: Some(next), limit: None };
            let page = logical.call_typed(&routes::READ.call(&[], &request)).await?;
            all.findings.extend(page.findings);
            all.next = page.next;
        }
        Ok(json!(all))
    }

    /// Ends the report's alert. An incomplete report needs `force`.
    pub async fn acknowledge_lost_writes(&self, force: bool) -> Result<(), Error> {
        let call = routes::ACKNOWLEDGE.call(&[], &AcknowledgeRequest { force: Some(force) });
        self.client.logical().call_typed(&call).await
    }

    /// Lists the lost values of the client's namespace.
    pub async fn lost_values(&self) -> Result<Vec<LostValue>, Error> {
        let (logical, mut all) = (self.client.logical(), Vec::new());
        let mut request = ListRequest::default();
        loop {
            let page = logical.call_typed(&routes::LIST.call(&[], &request)).await?;
            for routes::LostValue { id, path, kind, version } in page.values {
                all.push(LostValue { id, path, kind, version });
            }
            if page.next.is_empty() {
                return Ok(all);
            }
            request.after = Some(page.next);
        }
    }

    /// Reads a lost value. This also needs the permission for the ordinary read.
    pub async fn show_lost_value(&self, value: &LostValue) -> Result<LogicalResponse, Error> {
        let query = routes::ShowRequest { id: Some(value.id.clone()), ..Default::default() };
        self.whole_response(&routes::SHOW.call(&[&value.path], &query)).await
    }

    /// Restores a lost value, at the path `to` if that is set. A KV version 2 secret gets a new
    /// version; any other object that exists needs `overwrite`. If restrictions are missing, it
    /// needs `allow_wider_access`.
    pub async fn restore_lost_value(
        &self,
        value: &LostValue,
        to: Option<&str>,
        overwrite: bool,
        allow_wider_access: bool,
    ) -> Result<LogicalResponse, Error> {
        let request = RestoreRequest {
            id: Some(value.id.clone()),
            to: to.map(str::to_owned),
            overwrite: Some(Boolean(overwrite)),
            allow_wider_access: Some(Boolean(allow_wider_access)),
            ..RestoreRequest::default()
        };
        self.whole_response(&routes::RESTORE.call(&[&value.path], &request)).await
    }

    /// Applies the settings of a lost value that the old cluster changed and this cluster did not.
    /// If both changed a field, this cluster's value and the lost value stay.
    pub async fn merge_lost_value(&self, value: &LostValue) -> Result<LogicalResponse, Error> {
        let (id, merge) = (Some(value.id.clone()), Some(Boolean(true)));
        let request = RestoreRequest { id, merge, ..RestoreRequest::default() };
        self.whole_response(&routes::RESTORE.call(&[&value.path], &request)).await
    }

    /// Restores a lost value although this cluster has deleted its object.
    pub async fn undelete_lost_value(&self, value: &LostValue) -> Result<LogicalResponse, Error> {
        let (id, undelete) = (Some(value.id.clone()), Some(Boolean(true)));
        let request = RestoreRequest { id, undelete, ..RestoreRequest::default() };
        self.whole_response(&routes::RESTORE.call(&[&value.path], &request)).await
    }

    /// Permanently erases a lost value.
    pub async fn purge_lost_value(&self, value: &LostValue) -> Result<(), Error> {
        let call = routes::PURGE.call(&[&value.path], &value.selection());
        self.client.logical().call_typed(&call).await.map(drop)
    }

    /// Sends a request to a typed route, and returns the response unparsed, with its warnings.
    async fn whole_response<T>(&self, call: &Call<T>) -> Result<LogicalResponse, Error> {
        let (operation, query) = (Operation::of(call.method), call.query());
        self.client.logical().call_with_query(operation, &call.path, &query, call.body()).await
    }
}

impl LostValue {
    fn selection(&self) -> Selection {
        Selection { id: Some(self.id.clone()), version: None }
    }
}
