//! Gives up the node's rights, then becomes the program.

use std::convert::Infallible;
use std::io;
use std::os::unix::process::{CommandExt as _, parent_id};
use std::process::Command;

use rustix::process::{Resource, Signal, nice, set_parent_process_death_signal};
use rustix::thread::{CapabilitySet, CapabilitySets, set_capabilities, set_no_new_privs};

use super::{NICENESS, Sandbox, files, orphans, system_calls};
use crate::process::inherited_variables;
use crate::serve::lower_limit;

pub(super) fn run(sandbox: &Sandbox) -> io::Result<Infallible> {
    crate::panics::install_hook();
    // The kernel names a process after the path that it executes.
    let link = sandbox.directory.join(&sandbox.name);
    std::os::unix::fs::symlink("/proc/self/fd/0", &link)?;
    let mut command = Command::new(link);
    command.args(&sandbox.arguments).current_dir(&sandbox.directory);
    command.env_clear().envs(inherited_variables()).env("PATH", "/usr/local/bin:/usr/bin:/bin");
    command.env("HOME", &sandbox.directory).env("TMPDIR", &sandbox.directory);
    command.envs(sandbox.environment.iter().cloned());

    _ = nice(NICENESS);
    confine(sandbox)?;
    lower_limit(Resource::Nofile, OPEN_FILES_MAX)?;
    lower_limit(Resource::Fsize, FILE_BYTES_MAX)?;
    // `RLIMIT_DATA` would count untouched thread stacks, so only resident memory is limited.
    let error = command.exec();
    Err(io::Error::other(format!("cannot execute the file or its interpreter: {error}")))
}

pub(super) fn confine(sandbox: &Sandbox) -> io::Result<()> {
    // This also keeps root from regaining its capabilities when it executes the program.
    set_no_new_privs(true)?;
    // If `hidepid` hides the monitor, it would also hide a program's memory from the budget.
    let can_hide = std::fs::read(format!("/proc/{}/status", parent_id())).is_err();
    let visible = if can_hide { system_calls::keep_dumpable() } else { Ok(()) };
    let may_create_groups = orphans::can_be_found();
    let files = files::restrict(sandbox);
    let none = CapabilitySet::empty();
    set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })?;
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let system_calls = system_calls::restrict(files::restricts_signals(), may_create_groups);
    if let Err(error) = files.and(system_calls).and(visible)
        && !sandbox.is_optional
    {
        return Err(io::Error::other(format!("{SANDBOX_FAILURE}: {error}")));
    }
    Ok(())
}

/// The start of a launcher's output if the kernel cannot enforce a required sandbox.
pub const SANDBOX_FAILURE: &str = "cannot set up the sandbox";

const OPEN_FILES_MAX: u64 = 8192;
const FILE_BYTES_MAX: u64 = 1 << 30;
