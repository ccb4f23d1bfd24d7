//! Finds, installs and runs the external programs that tests need.

mod moto;
mod npm;
mod postgres;
mod programs;
mod service;
mod slapd;

pub use moto::Moto;
pub use npm::{has_node_modules, install_node_modules};
pub use postgres::Postgres;
pub use programs::{Package, find, install, package_of, program, tools_directory};
pub use service::{Service, free_port, unprivileged, wait_for};
pub use slapd::Slapd;
