//! Prefers current nodes to those that are cut off from the leader and serve old state.
//!
//! The outage that cut a node off may have cut this client off too. Another node is therefore
//! preferred only if it has passed a health check *since* the client noticed the outage.

use std::sync::Arc;
use std::time::Instant;

use http::{HeaderMap, Method, StatusCode};
use tokio::sync::mpsc;
use tonic::body::Body;

use super::{Cluster, Route, STATUS_TIMEOUT, State};
use crate::address::Address;
use crate::retry::Progress;
use crate::runtime;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Currency {
    Unknown,
    Current,
    CutOff,
}

impl Cluster {
    /// Records that a node responded under its outage allowance. Returns whether to repeat the
    /// request on a current node.
    pub(crate) async fn avoid(
        self: &Arc<Self>,
        address: &Address,
        route: &Route,
        tried: &mut Vec<Address>,
        progress: &Progress,
    ) -> bool {
        if matches!(route, Route::Node(_)) || tried.contains(address) || self.node_count() == 1 {
            return false;
        }
        tried.push(address.clone());
        let checked = async {
            // Concurrent requests wait for the first one's result.
            let _checking = self.currency_check.lock().await;
            let is_news = self.lock().mark_cut_off(address);
            if is_news {
                self.check_currency().recv().await;
            }
        };
        runtime::within(progress.time_left(runtime::now()) / 2, checked).await;
        self.lock().prefers_current(tried, runtime::now())
    }

    /// Checks every node while one is cut off. The receiver completes once a node is found to be
    /// current, or all checks have ended.
    pub(super) fn check_currency(self: &Arc<Self>) -> mpsc::Receiver<()> {
        let ((found, first), state) = (mpsc::channel(1), self.lock());
        for (address, node) in state.nodes.iter().filter(|_| state.has_cut_off_node()) {
            let (cluster, found) = (Arc::downgrade(self), found.clone());
            let (address, rest) = (address.clone(), node.channels[0].rest.clone());
            runtime::spawn(async move {
                let check = rest.exchange(Method::GET, HEALTH, HeaderMap::new(), Body::empty());
                let response = runtime::within(STATUS_TIMEOUT, check).await.and_then(Result::ok);
                let Some(cluster) = cluster.upgrade() else { return };
                let mut state = cluster.lock();
                let Some(node) = state.nodes.get_mut(&address) else { return };
                match response.map(|response| response.status()) {
                    Some(StatusCode::OK) => {
                        node.currency = Currency::Current;
                        // Only the first one is awaited.
                        let _ = found.try_send(());
                    }
                    Some(StatusCode::CONFLICT) => node.currency = Currency::CutOff,
                    _ => node.currency.doubt(),
                }
            });
        }
        first
    }
}

impl Currency {
    pub(super) fn doubt(&mut self) {
        if *self == Self::Current {
            *self = Self::Unknown;
        }
    }
}

impl State {
    /// Returns a test for the nodes that may get the next attempt.
    pub(super) fn eligibility<'a>(
        &'a self,
        tried: &[Address],
        now: Instant,
    ) -> impl Fn(&Address) -> bool + Copy + use<'a> {
        let only_current = self.prefers_current(tried, now);
        move |address| {
            self.is_healthy(address, now)
                && (!only_current || self.nodes[address].currency == Currency::Current)
        }
    }

    fn prefers_current(&self, tried: &[Address], now: Instant) -> bool {
        let mut current = self.nodes.iter().filter(|(_, node)| node.currency == Currency::Current);
        self.has_cut_off_node()
            && current.any(|(address, _)| self.is_healthy(address, now) && !tried.contains(address))
    }

    fn has_cut_off_node(&self) -> bool {
        self.nodes.values().any(|node| node.currency == Currency::CutOff)
    }

    /// Returns whether this was not known.
    fn mark_cut_off(&mut self, address: &Address) -> bool {
        self.leader.take_if(|leader| leader == address);
        let Some(node) = self.nodes.get_mut(address) else { return false };
        let is_news = std::mem::replace(&mut node.currency, Currency::CutOff) != Currency::CutOff;
        if is_news {
            self.nodes.values_mut().for_each(|node| node.currency.doubt());
        }
        is_news
    }
}

const HEALTH: &str = "/v1/sys/health?standbyok=true&cutoffcode=409";
