//! Shares look-ups between callers, and remembers each name's last addresses.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use tokio::sync::watch;

use crate::within;

/// Resolves host names. Clones share their look-ups and results.
#[derive(Clone)]
pub struct Resolver {
    look_up: Arc<LookUp>,
    names: Arc<Mutex<BTreeMap<String, watch::Sender<Name>>>>,
}

type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

#[derive(Default)]
struct Name {
    is_pending: bool,
    /// From the last look-up that succeeded. The ports are meaningless.
    addresses: Vec<SocketAddr>,
    /// Why the last look-up found nothing.
    failure: String,
}

impl Resolver {
    /// The resolver of the operating system, shared by the whole process.
    #[must_use]
    pub fn system() -> Self {
        static SYSTEM: LazyLock<Resolver> =
            LazyLock::new(|| Resolver::new(|host| Ok((host, 0).to_socket_addrs()?.collect())));
        SYSTEM.clone()
    }

    /// A resolver that calls `look_up`, which may block, and ignores the ports in its result.
    pub fn new(
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self { look_up: Arc::new(look_up), names: Arc::default() }
    }

    /// Looks up a name or parses an IP address. Returns the name's last addresses if the look-up
    /// fails or takes over 250 ms. Safe to cancel.
    ///
    /// # Errors
    /// The look-up failed and none has succeeded before, or too many names are being looked up.
    pub async fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        let host = host.trim_matches(['[', ']']);
        if let Ok(address) = host.parse::<IpAddr>() {
            return Ok(vec![SocketAddr::new(address, port)]);
        }
        let mut name = self.start(host)?;
        let is_known = !name.borrow().addresses.is_empty();
        let finished = async { name.wait_for(|name| !name.is_pending).await.is_ok() };
        if is_known {
            within(REFRESH_WAIT, finished).await;
        } else {
            finished.await;
        }
        let Name { addresses, failure, .. } = &*name.borrow();
        if addresses.is_empty() {
            return Err(io::Error::other(format!("cannot resolve {host}: {failure}")));
        }
        let mut addresses = addresses.clone();
        addresses.iter_mut().for_each(|address| address.set_port(port));
        Ok(addresses)
    }

    /// Starts a look-up, unless one is in progress.
    fn start(&self, host: &str) -> io::Result<watch::Receiver<Name>> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX && !names.contains_key(host) {
            let evicted = names.extract_if(.., |_, name| !name.borrow().is_pending).next();
            evicted.ok_or_else(|| io::Error::other("too many name look-ups are in progress"))?;
        }
        let name = names.entry(host.to_owned()).or_default();
        if name.send_if_modified(|name| !std::mem::replace(&mut name.is_pending, true)) {
            let (look_up, host, sender) = (self.look_up.clone(), host.to_owned(), name.clone());
            let run = move || {
                let found = look_up(&host);
                sender.send_modify(|name| name.finish(found));
            };
            if let Err(error) = std::thread::Builder::new().name("resolver".into()).spawn(run) {
                name.send_modify(|name| name.finish(Err(error)));
            }
        }
        Ok(name.subscribe())
    }
}

impl fmt::Debug for Resolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resolver").finish_non_exhaustive()
    }
}

impl Name {
    fn finish(&mut self, found: io::Result<Vec<SocketAddr>>) {
        self.is_pending = false;
        match found {
            Ok(found) if found.is_empty() => {
                "the name has no address".clone_into(&mut self.failure)
            }
            Ok(found) => self.addresses = found.into_iter().take(ADDRESSES_MAX).collect(),
            Err(error) => self.failure = error.to_string(),
        }
    }
}

/// How long a caller waits for new addresses if earlier ones are known.
const REFRESH_WAIT: Duration = Duration::from_millis(250);
/// Bounds both the memory and the threads.
const NAMES_MAX: usize = 256;
const ADDRESSES_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn callers_share_one_look_up_and_its_result_outlasts_a_failing_name_server() {
        let (answer, answers) = mpsc::channel();
        let (queried, queries) = mpsc::channel();
        let answers = Mutex::new(answers);
        let resolver = Resolver::new(move |_| {
            queried.send(()).ok();
            answers.lock().unwrap().recv().unwrap_or_else(|_| Ok(Vec::new()))
        });
        let resolve = || resolver.resolve("node.test", 8201);
        let failure = || Err(io::Error::other("no such host"));

        answer.send(failure()).unwrap();
        let error = resolve().await.unwrap_err();
        assert_eq!(error.to_string(), "cannot resolve node.test: no such host");

        assert!((0..100).all(|_| resolve().now_or_never().is_none()));
        let waiting = resolve();
        let answering = async { answer.send(Ok(vec![([127, 0, 0, 7], 0).into()])).unwrap() };
        let expected = [SocketAddr::from(([127, 0, 0, 7], 8201))];
        assert_eq!(futures::join!(waiting, answering).0.unwrap(), expected);
        assert_eq!(queries.try_iter().count(), 2);

        assert_eq!(resolve().await.unwrap(), expected, "the name server is silent");
        answer.send(failure()).unwrap();
        assert_eq!(resolve().await.unwrap(), expected, "the name server fails");
    }

    #[tokio::test]
    async fn an_ip_address_needs_no_look_up() {
        let resolver = Resolver::new(|_| Ok(Vec::new()));
        for (host, expected) in [("127.0.0.1", "127.0.0.1:1"), ("[::1]", "[::1]:1")] {
            assert_eq!(resolver.resolve(host, 1).await.unwrap()[0].to_string(), expected);
        }
    }
}
