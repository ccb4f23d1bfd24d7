//! The harness for tests and benchmarks that run real processes.
//!
//! - [`Cluster`] runs `conclaved dev`, or is a namespace of a node that tests share.
//! - [`Node`] is one server process, either of a [`Cluster`] or with its own configuration.
//! - [`Links`] delays and cuts the traffic between nodes.
//! - [`Regions`] is a cluster in several regions, connected by such links.
//! - [`Watchdog`] fails a test if one of their processes logs a panic or exits unasked.
//! - [`Api`] is a blocking HTTP client. [`exchange`] sends arbitrary bytes.
//! - [`program`] finds or installs a third-party program, and [`Service`] runs it.
//!
//! Everything is synchronous and links none of Conclave's code. Starting, stopping and sending
//! return errors. The shorthands that assert or wait for an outcome panic instead.

mod cluster;
mod links;
mod node;
mod regions;
mod watchdog;

mod api;
mod http;
mod retrying;
#[cfg(feature = "tls")]
mod tls;

mod ports;
mod privileges;
mod process;
mod wait;

mod api_server;
mod gitea;
mod moto;
mod npm;
pub mod plugins;
mod postgres;
mod programs;
mod python;
mod service;
mod slapd;
mod softhsm;
mod vault;

mod deprecated;

pub use api::Api;
pub use api_server::ApiServer;
pub use cluster::Cluster;
pub use gitea::Gitea;
pub use http::{Response, Stream, exchange};
pub use links::Links;
pub use moto::Moto;
pub use node::Node;
pub use npm::{has_node_modules, install_node_modules};
pub use ports::{free_port, free_ports, is_free};
pub use postgres::Postgres;
pub use privileges::drop_privileges;
pub use process::{built, parent_of, run, signal};
pub use programs::{
    Package, check_installable, faketime_variables, find, install, install_all, missing_packages,
    package_of, program, tools_directory,
};
pub use python::python_environment;
pub use regions::{Regions, RegionsBuilder};
pub use retrying::Retrying;
pub use rustix::process::Signal;
pub use service::{Service, unprivileged};
pub use slapd::Slapd;
pub use softhsm::SoftHsm;
#[cfg(feature = "tls")]
pub use tls::tls_config;
pub use vault::{save_snapshot, start_raft_vault, start_vault};
pub use wait::{poll, wait_for, wait_until};
pub use watchdog::Watchdog;
