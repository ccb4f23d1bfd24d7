//! A TCP proxy that mutates one reply of each connection.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::mutations::mutation::{Mutation, Then};

/// It runs until the process exits.
pub(crate) struct Proxy {
    pub(crate) port: u16,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    mutation: Option<Mutation>,
    was_applied: Arc<AtomicBool>,
    sockets: Vec<Arc<TcpStream>>,
}

impl Proxy {
    pub(crate) fn start(server_port: u16) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let proxy = Self { port: listener.local_addr().unwrap().port(), state: Arc::default() };
        let state = proxy.state.clone();
        spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect((Ipv4Addr::LOCALHOST, server_port)) else {
                    continue;
                };
                state.lock().unwrap().relay(Arc::new(client), Arc::new(server));
            }
        });
        proxy
    }

    /// Closes all connections and sets the mutation for new ones. Returns whether the previous
    /// mutation was applied.
    pub(crate) fn reset(&self, mutation: Option<Mutation>) -> bool {
        let new = State { mutation, ..State::default() };
        let old = std::mem::replace(&mut *self.state.lock().unwrap(), new);
        old.sockets.iter().for_each(|socket| drop(socket.shutdown(Shutdown::Both)));
        old.was_applied.load(SeqCst)
    }
}

impl State {
    fn relay(&mut self, client: Arc<TcpStream>, server: Arc<TcpStream>) {
        let _ = (client.set_nodelay(true), server.set_nodelay(true));
        self.sockets.extend([client.clone(), server.clone()]);
        let (from, to) = (client.clone(), server.clone());
        spawn(move || {
            let _ = io::copy(&mut &*from, &mut &*to);
            let _ = to.shutdown(Shutdown::Both);
        });
        let (mutation, was_applied) = (self.mutation, self.was_applied.clone());
        spawn(move || {
            let _ = pass_replies(&server, &client, mutation, &was_applied);
            let _ = client.shutdown(Shutdown::Both);
        });
    }
}

/// A reply is what one read returns. On loopback, that is what the server wrote at once.
fn pass_replies(
    mut server: &TcpStream,
    mut client: &TcpStream,
    mutation: Option<Mutation>,
    was_applied: &AtomicBool,
) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    for index in 0.. {
        let length = server.read(&mut buffer)?;
        let reply = &buffer[..length];
        match mutation.filter(|mutation| mutation.reply == index) {
            _ if length == 0 => break,
            None => client.write_all(reply)?,
            Some(mutation) => {
                was_applied.store(true, SeqCst);
                match mutation.apply(reply, &mut client)? {
                    // A changed length often leaves both sides waiting, which only repeats `Stall`.
                    Then::Continue => server.set_read_timeout(Some(Duration::from_secs(1)))?,
                    Then::Close => break,
                    Then::Stall => return io::copy(&mut server, &mut io::sink()).map(drop),
                }
            }
        }
    }
    Ok(())
}

fn spawn(work: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().spawn(work).unwrap();
}
