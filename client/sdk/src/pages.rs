//! Lists that the server returns in several pages.

use std::collections::BTreeMap;

use serde_json::value::{RawValue, to_raw_value};

use crate::kv::or_absent;
use crate::value::deserialize;
use crate::{Error, Logical, LogicalResponse, Notice, Operation};

impl Logical {
    /// Sends a [`List`](Operation::List) or [`Scan`](Operation::Scan), fetches every page and joins
    /// them into one response. A numeric `limit` in `query` bounds the total number of keys.
    ///
    /// The pages may be of different revisions. A wrapped response holds only the first page.
    ///
    /// # Errors
    /// The error of any page; a partial list is never returned.
    pub async fn list_all(
        &self,
        operation: Operation,
        path: &str,
        query: &BTreeMap<String, String>,
    ) -> Result<LogicalResponse, Error> {
        let mut response = self.call_with_query(operation, path, query, None).await?;
        if !response.has_more() || response.wrap_info.is_some() {
            return Ok(response);
        }
        let limit = query.get("limit").and_then(|limit| limit.parse().ok());
        let limit = limit.filter(|limit: &usize| *limit > 0);
        let (mut query, mut joined) = (query.clone(), Joined::default());
        joined.append(&response.data)?;
        while response.has_more() && limit.is_none_or(|limit| joined.keys.len() < limit) {
            let last = joined.keys.last().filter(|last| Some(*last) > query.get("after"));
            let last = last.ok_or_else(|| invalid("a page of the list has no new key"))?;
            query.insert("after".into(), last.clone());
            if let Some(limit) = limit {
                query.insert("limit".into(), (limit - joined.keys.len()).to_string());
            }
            response.warnings.retain(|warning| Notice::MoreNames.detail(warning).is_none());
            let page = or_absent(self.call_with_query(operation, path, &query, None).await)?;
            let Some(mut page) = page else { break };
            joined.append(&page.data)?;
            page.warnings.retain(|warning| !response.warnings.contains(warning));
            response.warnings.extend(page.warnings);
        }
        let data = joined.encode().map_err(|_| invalid("the pages cannot be joined"))?;
        Ok(LogicalResponse { data: data.into(), ..response })
    }
}

impl LogicalResponse {
    /// Whether this is a page of a list, and more keys may follow its last one.
    pub fn has_more(&self) -> bool {
        Notice::MoreNames.is_in(&self.warnings)
    }
}

/// Keeps values as JSON text, so that numbers keep all their digits.
type Fields = BTreeMap<String, Box<RawValue>>;

/// The data of the pages so far.
#[derive(Default)]
struct Joined {
    keys: Vec<String>,
    key_info: Option<Fields>,
    other: Fields,
}

impl Joined {
    fn append(&mut self, data: &[u8]) -> Result<(), Error> {
        let mut fields: Fields = deserialize(data)?;
        if let Some(keys) = fields.remove("keys") {
            self.keys.extend(deserialize::<Vec<String>>(keys.get().as_bytes())?);
        }
        if let Some(key_info) = fields.remove("key_info") {
            let key_info: Fields = deserialize(key_info.get().as_bytes())?;
            self.key_info.get_or_insert_default().extend(key_info);
        }
        self.other.extend(fields);
        Ok(())
    }

    fn encode(mut self) -> serde_json::Result<Vec<u8>> {
        self.other.insert("keys".into(), to_raw_value(&self.keys)?);
        if let Some(key_info) = &self.key_info {
            self.other.insert("key_info".into(), to_raw_value(key_info)?);
        }
        serde_json::to_vec(&self.other)
    }
}

fn invalid(message: &str) -> Error {
    Error::Answer { message: message.into() }
}
