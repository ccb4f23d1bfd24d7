//! Translates the operations of `sys/txn` into KV version 2 requests.

use bytes::Bytes;
use conclave_mount::{EngineError, Storage, Transactional};
use serde_json::value::RawValue;

use super::record::SecretRecord;

pub(crate) struct Kv2;

impl Transactional for Kv2 {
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
        Ok(Some(SecretRecord::load(storage, name)?.map_or(0, |record| record.current_version)))
    }
}
