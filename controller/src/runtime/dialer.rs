//! Opens the connections on which EvictionHooks call pods.

use std::io;
use std::net::SocketAddr;

use futures_util::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A connection to a pod.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// A connection that is being opened.
pub type Dialing = BoxFuture<'static, io::Result<Box<dyn Stream>>>;

/// Connects to an address, by default over TCP.
pub struct Dialer(pub Box<dyn Fn(SocketAddr) -> Dialing + Send + Sync>);

impl Default for Dialer {
    fn default() -> Self {
        Self(Box::new(|address| {
            Box::pin(async move { Ok(Box::new(TcpStream::connect(address).await?) as Box<dyn Stream>) })
        }))
    }
}

impl std::fmt::Debug for Dialer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Dialer")
    }
}
