//! Adds to the members' problems what only the stored state knows about managed keys.

use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::may_get_in;
use conclave_kernel::pause::Pause;
use conclave_kernel::{Error, Kernel};
use conclave_routes::problems::{Kind, LIST, Problem, Remedy};
use conclave_sys_api::internal::key_notices::{bound_objects, namespaces, registrations};

/// Completes the details of `problems`. Their subjects stay, because members get those of dismissals.
pub(crate) async fn describe(cx: &mut Context<'_>, problems: &mut [Problem]) -> Result<(), Error> {
    let (kernel, call) = (cx.kernel, cx.call);
    name_keys(kernel, problems, |path| may_get_in(call, kernel, path, LIST.pattern)).await;
    if let Some(pause) = problems.iter_mut().find(|it| it.id == Kind::ClusterPaused.id())
        && Pause::at(cx.tx)?.is_drill()
        && let count @ 1.. = bound_objects(kernel).len()
    {
        pause.detail = format!(
            "{}; it calls no managed key, so the CAs and keys that use one ({count}) cannot sign or \
             decrypt here",
            pause.detail
        );
    }
    Ok(())
}

/// A member reports a key by its UUID. This adds the key's path, if the caller may read the list in
/// the key's namespace.
async fn name_keys(kernel: &Kernel, problems: &mut [Problem], may_list: impl Fn(&str) -> bool) {
    let id = Kind::ManagedKeyUnreachable.id();
    let mut unnamed = Vec::from_iter(problems.iter_mut().filter(|it| it.id == id));
    if unnamed.is_empty() {
        return;
    }
    for (namespace, id) in namespaces(kernel) {
        for (uuid, path) in registrations(kernel, id) {
            for problem in unnamed.extract_if(.., |it| it.subject == uuid) {
                if may_list(&namespace) {
                    problem.detail = format!("{namespace}{path}: {}", problem.detail);
                    problem.remedy =
                        Remedy::ReachManagedKey { path: path.clone() }.advice(&namespace);
                }
            }
        }
        if unnamed.is_empty() {
            return;
        }
        conclave_ports::yield_once().await;
    }
}
