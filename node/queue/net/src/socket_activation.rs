//! Listening sockets that were open before this process started, for example from systemd's socket units
//! (sd_listen_fds(3)). They stay open while the node is down, so the kernel lets clients wait instead of refusing
//! them.

use std::io;
use std::net::{SocketAddr, TcpListener};

use listenfd::ListenFd;

use crate::listen::Listener;

/// The names of the sockets, in order.
const NAMES: &str = "LISTEN_FDNAMES";

/// The inherited sockets that no listener uses yet.
#[derive(Debug, Default)]
pub struct InheritedSockets(Vec<(String, SocketAddr, TcpListener)>);

impl InheritedSockets {
    /// Takes the sockets from the environment. Must be called once, at the start.
    ///
    /// # Errors
    /// One of them is not a listening TCP socket.
    pub fn from_environment() -> io::Result<Self> {
        let names = std::env::var(NAMES).unwrap_or_default();
        let mut names = names.split(':');
        let mut found = ListenFd::from_env();
        let mut sockets = Vec::with_capacity(found.len());
        for at in 0..found.len() {
            let name = names.next().unwrap_or_default().to_owned();
            if let Some(socket) = found.take_tcp_listener(at)? {
                sockets.push((name, socket.local_addr()?, socket));
            }
        }
        Ok(Self(sockets))
    }

    /// The sockets called `name`, with their addresses.
    pub fn take(&mut self, name: &str) -> io::Result<Vec<(SocketAddr, Listener)>> {
        let (taken, left) = std::mem::take(&mut self.0)
            .into_iter()
            .partition(|(known, ..)| known == name);
        self.0 = left;
        let taken: Vec<(String, SocketAddr, TcpListener)> = taken;
        let listener = |(_, address, socket)| Ok((address, Listener::from_std(socket)?));
        taken.into_iter().map(listener).collect()
    }

    /// A socket that no listener uses. Its clients would wait for ever.
    pub fn left(&self) -> Option<(&str, SocketAddr)> {
        let (name, address, _) = self.0.first()?;
        Some((name, *address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sockets_go_to_the_listener_of_their_name() {
        let sockets = [(); 3].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let addresses = sockets.each_ref().map(|it| it.local_addr().unwrap());
        let names = ["smtp", "portal", "smtp"].map(str::to_owned);
        let all = names.into_iter().zip(addresses).zip(sockets);
        let mut inherited =
            InheritedSockets(all.map(|((name, at), socket)| (name, at, socket)).collect());
        assert!(inherited.take("finger").unwrap().is_empty());
        let taken = inherited.take("smtp").unwrap();
        assert_eq!(
            taken.iter().map(|(at, _)| *at).collect::<Vec<_>>(),
            [addresses[0], addresses[2]]
        );
        assert_eq!(inherited.left(), Some(("portal", addresses[1])));
        let client = std::net::TcpStream::connect(addresses[2]).unwrap();
        let (_, peer) = taken[1].1.accept().await;
        assert_eq!(peer, client.local_addr().unwrap());
        assert_eq!(inherited.take("portal").unwrap().len(), 1);
        assert_eq!(inherited.left(), None);
    }
}
