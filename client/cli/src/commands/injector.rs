//! `conclave injector`: runs the Kubernetes admission webhook until a signal stops it.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use conclave_injector::{Defaults, Webhook};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

use crate::{Failure, Output};

#[derive(Debug, Args)]
pub(crate) struct Injector {
    /// Address to listen on
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:8080")]
    listen: SocketAddr,
    /// The webhook's certificate chain
    #[arg(long, value_name = "FILE")]
    tls_cert_file: PathBuf,
    /// The webhook's private key
    #[arg(long, value_name = "FILE")]
    tls_key_file: PathBuf,
    /// Container image of the agent
    #[arg(long)]
    image: String,
    /// URL at which agents reach the cluster
    #[arg(long, value_name = "URL")]
    server_address: String,
    /// CA certificate with which agents verify the cluster
    #[arg(long, value_name = "FILE")]
    server_ca_file: Option<PathBuf>,
    /// Mount path of the Kubernetes auth method
    #[arg(long, value_name = "PATH", default_value = "auth/kubernetes")]
    auth_path: String,
}

impl Injector {
    pub(crate) async fn run(self) -> Result<Output, Failure> {
        self.serve().await.map_err(|error| Failure::local(error.to_string()))?;
        Ok(Output::new(String::new()))
    }

    async fn serve(self) -> io::Result<()> {
        let listener = TcpListener::bind(self.listen).await.map_err(|error| {
            io::Error::other(format!("cannot listen on {}: {error}", self.listen))
        })?;
        let defaults = Defaults {
            image: self.image,
            address: self.server_address,
            ca_file: self.server_ca_file,
            auth_path: self.auth_path,
        };
        let webhook =
            Webhook { cert_file: self.tls_cert_file, key_file: self.tls_key_file, defaults };
        // The first process of a container ignores signals for which it has no handler.
        let mut terminate = signal(SignalKind::terminate())?;
        tokio::select! {
            failure = webhook.serve(listener) => failure,
            interrupted = tokio::signal::ctrl_c() => interrupted,
            _ = terminate.recv() => Ok(()),
        }
    }
}
