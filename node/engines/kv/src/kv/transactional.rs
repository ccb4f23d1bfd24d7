//! Both KV versions in transactions.

use bytes::Bytes;
use conclave_mount::{EngineError, Storage, Transactional};
use serde_json::value::RawValue;

use super::record::NameRecord;

pub(super) struct Versioned;

impl Transactional for Versioned {
    fn path(&self, name: &str) -> String {
        format!("data/{name}")
    }

    fn body(&self, data: &RawValue, cas: Option<u64>) -> Bytes {
        match cas {
            Some(cas) => format!(r#"{{"data":{data},"options":{{"cas":{cas}}}}}"#).into(),
            None => format!(r#"{{"data":{data}}}"#).into(),
        }
    }

    fn data(&self, response: &[u8]) -> serde_json::Result<Box<RawValue>> {
        #[derive(serde::Deserialize)]
        struct Read {
            data: Box<RawValue>,
        }
        serde_json::from_slice(response).map(|Read { data }| data)
    }

    fn version(&self, name: &str, storage: &mut dyn Storage) -> Result<Option<u64>, EngineError> {
        Ok(Some(NameRecord::load(storage, name)?.map_or(0, |record| record.current_version)))
    }
}

pub(super) struct Unversioned;

impl Transactional for Unversioned {
    fn path(&self, name: &str) -> String {
        name.to_owned()
    }

    fn body(&self, data: &RawValue, _cas: Option<u64>) -> Bytes {
        data.get().to_owned().into()
    }

    fn data(&self, response: &[u8]) -> serde_json::Result<Box<RawValue>> {
        serde_json::from_slice(response)
    }

    fn version(&self, _: &str, _: &mut dyn Storage) -> Result<Option<u64>, EngineError> {
        Ok(None)
    }
}
