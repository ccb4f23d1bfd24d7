//! The sync destinations: webhook receivers in memory that record everything they get.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Mutex;

use bytes::Bytes;
use conclave_core::Error;
use conclave_mount::{Network, TlsOptions};
use futures::future::{BoxFuture, FutureExt, ready};
use serde_json::Value;

use super::cluster::text;
use super::record::Password;
use super::setup::{Namespace, ROOT, TEAM};

/// The destination's path in each namespace.
pub(super) const DESTINATION: &str = "sys/sync/destinations/webhook/hook";

/// A value that a destination has received.
#[derive(Clone)]
pub(super) struct Delivery {
    pub(super) namespace: Namespace,
    /// The secret's name in its mount.
    pub(super) name: String,
    pub(super) passwords: Vec<Password>,
}

/// The network of all clusters in a case. It has one receiver for each namespace.
#[derive(Default)]
pub(super) struct Receivers {
    deliveries: Mutex<Vec<Delivery>>,
    copies: Mutex<BTreeMap<(Namespace, String), Delivery>>,
}

impl Receivers {
    pub(super) fn url(namespace: Namespace) -> String {
        format!("https://receiver.test/{namespace}hook")
    }

    /// Returns the values that have arrived since the last call.
    pub(super) fn take_deliveries(&self) -> Vec<Delivery> {
        std::mem::take(&mut self.deliveries.lock().unwrap())
    }

    /// Returns the values that the receivers hold now.
    pub(super) fn copies(&self) -> Vec<Delivery> {
        self.copies.lock().unwrap().values().cloned().collect()
    }
}

impl Network for Receivers {
    fn resolve<'a>(
        &'a self,
        _: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Vec<SocketAddr>, Error>> {
        ready(Ok(vec![SocketAddr::from(([127, 0, 0, 1], port))])).boxed()
    }

    fn http<'a>(
        &'a self,
        request: http::Request<Bytes>,
        _: &'a TlsOptions,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, Error>> {
        let message: Value = serde_json::from_slice(request.body()).unwrap();
        let namespace = if request.uri().path().contains(TEAM) { TEAM } else { ROOT };
        let name = text(&message["name"]).to_owned();
        let mut copies = self.copies.lock().unwrap();
        copies.remove(&(namespace, name.clone()));
        if message["type"] == "secret.updated" {
            let data = serde_json::from_str(text(&message["value"])).unwrap();
            let delivery = Delivery { namespace, name, passwords: Password::all_in(&data) };
            copies.insert((namespace, delivery.name.clone()), delivery.clone());
            self.deliveries.lock().unwrap().push(delivery);
        }
        ready(Ok(http::Response::new(Bytes::new()))).boxed()
    }
}
