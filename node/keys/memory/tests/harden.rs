//! A separate test binary, because hardening is irreversible and would hide `/proc/self` from other
//! tests.

#[test]
#[cfg(target_os = "linux")]
fn a_hardened_process_dumps_no_core_and_is_not_dumpable() {
    use rustix::process::{DumpableBehavior, Resource, dumpable_behavior, getrlimit};
    assert_eq!(conclave_memory::harden_process(), Vec::<String>::new());
    let limit = getrlimit(Resource::Core);
    assert_eq!((limit.current, limit.maximum), (Some(0), Some(0)));
    assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
}
