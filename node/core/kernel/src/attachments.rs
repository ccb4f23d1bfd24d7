//! Memory that a handler's crate shares between requests and background work.

use std::any::{Any, TypeId};
use std::sync::{Arc, PoisonError};

use crate::Kernel;

/// Returns the kernel's one value of type `T`, which it creates on first use. Sealing drops the value
/// with the kernel, so **it must not own the kernel**.
pub fn attachment<T: Any + Default + Send + Sync>(kernel: &Kernel) -> Arc<T> {
    let mut all = kernel.attachments.lock().unwrap_or_else(PoisonError::into_inner);
    let value = all.entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(T::default()));
    value.clone().downcast().expect("a value is stored under the ID of its type")
}
