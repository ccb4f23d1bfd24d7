//! Translates the operations of `sys/txn` into KV version 2 requests.

use bytes::Bytes;
use conclave_mount::{EngineError, Storage, Transactional};
use serde_json::value::RawValue;

use super::data::response_data;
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

    fn reread(
        &self,
        name: &str,
        version: Option<u64>,
        data: &RawValue,
        storage: &mut dyn Storage,
    ) -> Result<Option<Bytes>, EngineError> {
        let Some(record) = SecretRecord::load(storage, name)? else { return Ok(None) };
        let version = record.version(version.unwrap_or(0)).filter(|version| !version.destroyed);
        let Some(version) = version else { return Ok(None) };
        let stored = record.data(storage, version)?;
        (stored.trim_ascii() == data.get().as_bytes())
            .then(|| response_data("data", &stored, &record, version))
            .transpose()
    }

    fn version(&self, name: &str, storage: &mut dyn Storage) -> Result<Option<u64>, EngineError> {
        Ok(Some(SecretRecord::load(storage, name)?.map_or(0, |record| record.current_version)))
    }
}
