//! Records requests in the node's activity, and reports it for the metrics.

use std::time::Duration;

use conclave_barrier::NamespaceId;

use crate::Kernel;
pub use crate::activity::{Event, Series};
use crate::call::Call;
use crate::mounts::BuiltIn;
use crate::routing::Target;

/// Counts an operation whatever its outcome.
pub fn count(kernel: &Kernel, event: Event) {
    kernel.activity.add(event, 1);
}

/// Counts `events` if the attempt takes effect, so that a retry does not count them again.
pub fn count_on_commit(kernel: &Kernel, call: &Call<'_>, events: &'static [Event]) {
    if kernel.activity.is_on() {
        let activity = kernel.activity.clone();
        let count = move || events.iter().for_each(|event| activity.add(*event, 1));
        call.deferred.lock().work.push(Box::new(count));
    }
}

/// Drops the series of the mounts that are gone or sealed, and returns the rest.
pub fn report(kernel: &Kernel) -> Vec<Series> {
    let Ok(namespaces) = kernel.namespaces.at(&mut kernel.transaction()) else { return Vec::new() };
    let path_of = |id| if id == NamespaceId::ROOT { Some("") } else { namespaces.path_of(id) };
    for (id, paths) in kernel.activity.mounts() {
        let table = kernel.in_namespace(&mut kernel.transaction(), id, |tx| kernel.mounts.at(tx));
        let table = table.ok().filter(|_| path_of(id).is_some());
        for path in paths {
            if !table.as_ref().is_some_and(|table| table.listed().any(|it| it.path == path)) {
                kernel.activity.forget(id, &path);
            }
        }
    }
    kernel.activity.series(path_of)
}

/// Times a request from its dispatch to its commit.
pub(crate) struct RouteTimer(Option<Duration>);

impl RouteTimer {
    pub(crate) fn start(kernel: &Kernel) -> Self {
        Self(kernel.activity.is_on().then(|| kernel.ports.clock.monotonic()))
    }

    /// Records the request. An attempt that will be repeated drops its timer instead.
    pub(crate) fn stop(self, kernel: &Kernel, call: &Call<'_>, target: &Target) {
        let Some(start) = self.0 else { return };
        let Ok(namespace) = call.location.namespace.id() else { return };
        let path = match target {
            Target::System { path, .. } => BuiltIn::at(path).path,
            Target::Mount { mount, .. } => mount.path.as_str(),
        };
        let took = kernel.ports.clock.monotonic().saturating_sub(start);
        let operation = (call.request.operation, call.permit.is_creation());
        kernel.activity.time((namespace, path), operation, took);
        if call.permit.charged().is_some() {
            kernel.activity.add(Event::TokenChange, 1);
        }
    }
}
