//! The subcommands of `conclaved`.

pub mod audit;
pub mod dev;
pub mod export_backup;
pub mod recover;
pub mod rejoin;
pub mod reload;
pub mod server;
pub mod snapshot;

pub mod key_output;
mod owner;
mod reachability;
mod startup_lines;

use std::path::PathBuf;

pub use owner::check_owner;
pub use reachability::address_warnings;

/// The `--config` flags for these paths, for a suggested command.
fn config_flags(paths: &[PathBuf]) -> String {
    paths.iter().map(|path| format!(" --config {}", path.display())).collect()
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Args as _, Command};

    #[test]
    fn every_flag_is_in_the_reference() {
        let reference = include_str!("../../../../../docs/reference/configuration.md");
        let server = super::server::Arguments::augment_args(Command::new("server"));
        let dev = super::dev::Arguments::augment_args(Command::new("dev"));
        let flags = server.get_arguments().chain(dev.get_arguments());
        for flag in flags.filter(|flag| !flag.is_hide_set()).filter_map(Arg::get_long) {
            assert!(reference.contains(&format!("`--{flag}`")), "--{flag} is not documented");
        }
    }
}
