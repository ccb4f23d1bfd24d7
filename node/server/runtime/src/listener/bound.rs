//! The bound socket of a listener: TCP or Unix.

use std::fs::Permissions;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::PathBuf;

use anyhow::Context;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use crate::config::{Listener, UnixSocket};

/// A socket that accepts connections. A Unix socket's file is removed when it is dropped.
pub(crate) enum Bound {
    Tcp(TcpListener),
    Unix(UnixListener, PathBuf),
}

/// An accepted connection.
pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin + Send + Sync {
    /// Removes the socket from the async runtime.
    fn into_fd(self: Box<Self>) -> io::Result<OwnedFd>;
}

impl Socket for TcpStream {
    fn into_fd(self: Box<Self>) -> io::Result<OwnedFd> {
        self.into_std().map(OwnedFd::from)
    }
}

impl Socket for UnixStream {
    fn into_fd(self: Box<Self>) -> io::Result<OwnedFd> {
        self.into_std().map(OwnedFd::from)
    }
}

impl Bound {
    pub(crate) async fn bind(listener: &Listener) -> anyhow::Result<Self> {
        match &listener.socket {
            None => super::bind_public(listener).await.map(Self::Tcp),
            Some(socket) => bind_unix(socket).await.with_context(|| {
                format!("cannot listen on {} (listener.unix.address)", socket.path.display())
            }),
        }
    }

    /// The next connection and its peer's address.
    pub(super) async fn accept(&self) -> io::Result<(Box<dyn Socket>, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (stream, peer) = listener.accept().await?;
                let _ = stream.set_nodelay(true);
                Ok((Box::new(stream), peer))
            }
            Self::Unix(listener, _) => {
                Ok((Box::new(listener.accept().await?.0), (Ipv4Addr::LOCALHOST, 0).into()))
            }
        }
    }
}

impl Drop for Bound {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            let _ = std::fs::remove_file(path);
        }
    }
}

async fn bind_unix(socket: &UnixSocket) -> anyhow::Result<Bound> {
    let path = &socket.path;
    let user = socket.user.as_deref().map(|name| id_of(name, "/etc/passwd", "socket_user"));
    let group = socket.group.as_deref().map(|name| id_of(name, "/etc/group", "socket_group"));
    let (user, group) = (user.transpose()?, group.transpose()?);
    // A node that was killed leaves its socket behind. Nothing else is replaced.
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    let is_refused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    if is_socket && UnixStream::connect(path).await.is_err_and(is_refused) {
        std::fs::remove_file(path)?;
    }
    let bound = Bound::Unix(UnixListener::bind(path)?, path.clone());
    std::os::unix::fs::lchown(path, user, group).context("cannot change the socket's owner")?;
    std::fs::set_permissions(path, Permissions::from_mode(socket.mode))?;
    Ok(bound)
}

/// Parses a numeric ID, or looks a name up in `database`.
fn id_of(name: &str, database: &str, key: &str) -> anyhow::Result<u32> {
    let by_name = || {
        let entries = std::fs::read_to_string(database).ok()?;
        let entry = entries.lines().find(|line| line.split(':').next() == Some(name))?;
        entry.split(':').nth(2)?.parse().ok()
    };
    let id = name.parse().ok().or_else(by_name);
    id.with_context(|| format!("`{key}` is not in {database}; set it to a numeric id"))
}
