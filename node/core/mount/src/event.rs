//! What an engine reports to watchers.

/// A change to one secret, for [`Storage::emit`](crate::Storage::emit). It never contains a value.
#[derive(Debug, Clone, Copy, Default)]
pub struct Event<'a> {
    /// The source and the operation, such as `kv-v2/data-write`.
    pub event_type: &'a str,
    /// The secret's name within the mount.
    pub name: &'a str,
    /// The prefix of the API path that changed the secret, such as `destroy/`.
    pub route: &'a str,
    /// The prefix of the API path that reads the secret, such as `data/`. Watchers who may read
    /// that path receive the event.
    pub data_route: &'a str,
    /// The current version after the change; 0 if there is none.
    pub version: u64,
}
