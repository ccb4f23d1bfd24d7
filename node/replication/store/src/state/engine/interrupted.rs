//! A test engine that runs a hook in the middle of each read, to provoke races.

use std::sync::Mutex;

use bytes::Bytes;

use super::memory::MemoryEngine;
use super::{EngineError, StateEngine, Writes};

type Interruption = Box<dyn FnMut() -> Result<(), EngineError> + Send>;

#[derive(Default)]
pub(crate) struct InterruptedEngine {
    engine: MemoryEngine,
    interruption: Mutex<Option<Interruption>>,
}

impl InterruptedEngine {
    /// Runs `by` after each later read has its result, before it returns. The hook's own reads do
    /// not trigger it.
    pub(crate) fn interrupt(&self, by: impl FnMut() -> Result<(), EngineError> + Send + 'static) {
        *self.interruption.lock().unwrap() = Some(Box::new(by));
    }

    fn interrupted<T>(&self, found: T) -> Result<T, EngineError> {
        if let Ok(Some(interruption)) = self.interruption.try_lock().as_deref_mut() {
            interruption()?;
        }
        Ok(found)
    }
}

impl StateEngine for InterruptedEngine {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.interrupted(self.engine.get(key)?)
    }

    fn range(
        &self,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>, EngineError> {
        self.interrupted(self.engine.range(from, to, limit)?)
    }

    fn write(&self, writes: Writes) -> Result<(), EngineError> {
        self.engine.write(writes)
    }

    fn flush(&self) -> Result<(), EngineError> {
        self.engine.flush()
    }

    fn clear(&self) -> Result<(), EngineError> {
        self.engine.clear()
    }

    fn size_bytes(&self) -> u64 {
        self.engine.size_bytes()
    }
}
