//! Accepts connections and performs their TLS handshakes.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use drydock_connect::serving;
use rustix::net::sockopt;
use tokio::{
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};
use tokio_rustls::TlsAcceptor;

use super::{
    certificate::PeerCertificates,
    connection::{self, Connection, Service},
    connection_limits::{ConnectionLimiter, ConnectionLimits, ConnectionPermit},
    outgoing::READ_TIMEOUT,
    shutdown::ShutdownStages,
    streams::PeerKind,
    tls::Tls,
};
use crate::metrics::Metrics;

/// Time limit of a TLS handshake, so that port scanners and dead peers do not keep connections open.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most open connections, apart from a few more that are reserved for clients with a trusted certificate. Fewer are allowed
/// if the process has a low limit on open files. kube-apiserver's aggregator needs a handful of connections, plus one for each
/// WebSocket watch.
const MAX_CONNECTIONS: usize = 4096;
/// The pause after a failed `accept`, which usually means that the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A bound port that does not accept connections yet.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
    address: SocketAddr,
}

impl Listener {
    /// Binds the port; with port 0 the system chooses one.
    ///
    /// # Errors
    /// The error of the system.
    pub async fn bind(address: SocketAddr) -> io::Result<Self> {
        let socket = serving::bind(address).await?;
        // Raise the backlog to the system's maximum, as Go does. If a burst overflows the backlog, the kernel drops SYNs, and
        // their clients wait a second or more before they retry.
        rustix::net::listen(&socket, i32::MAX)?;
        let address = SocketAddr::new(address.ip(), socket.local_addr()?.port());
        Ok(Self { socket, address })
    }

    /// The address that was passed to `bind`, with the port that was chosen.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Accepts connections until the shutdown closes the listener. Each connection runs in a task that `stages` tracks, so that
    /// the shutdown can wait for it.
    pub async fn run<S: Service>(
        self,
        tls: Arc<Tls>,
        service: Arc<S>,
        metrics: Metrics,
        stages: ShutdownStages,
    ) {
        tracing::info!(address = %self.address, "serving securely");
        let connections = serving::connection_limit(MAX_CONNECTIONS, serving::raise_file_limit());
        let limiter = ConnectionLimiter::new(ConnectionLimits {
            connections,
            per_address: connections / 4,
            reserved: 64,
        });
        loop {
            let accepted = tokio::select! {
                biased;
                () = stages.closed().cancelled() => return,
                accepted = self.socket.accept() => accepted,
            };
            let Ok((stream, remote)) = accepted else {
                // Usually a temporary lack of file descriptors; without the pause this loop would spin.
                tracing::warn!("accepting a connection failed");
                sleep(ACCEPT_PAUSE).await;
                continue;
            };
            // Convert to a plain IPv4 address: a dual-stack socket reports IPv4 peers as ::ffff:a.b.c.d.
            let remote = SocketAddr::new(remote.ip().to_canonical(), remote.port());
            let Some(permit) = limiter.admit(remote.ip()) else {
                tracing::debug!(%remote, "connection closed: there are too many");
                continue;
            };
            let acceptor = TlsAcceptor::from(tls.current());
            let (service, metrics, closed) = (Arc::clone(&service), metrics.clone(), stages.closed().clone());
            stages.connections().spawn(async move {
                let evicted = permit.evicted().clone();
                tokio::select! {
                    () = evicted.cancelled() => {
                        tracing::debug!(%remote, "connection closed: it made way for another");
                    }
                    () = serve(stream, remote, &permit, acceptor, service, &metrics, closed) => {}
                }
            });
        }
    }
}

/// Sets `TCP_NODELAY`, so that small responses are sent at once. Also sets `TCP_USER_TIMEOUT`, so that the kernel closes the
/// connection if the peer acknowledges nothing, or keeps its receive window closed, for [`READ_TIMEOUT`].
fn set_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let timeout = u32::try_from(READ_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    sockopt::set_tcp_user_timeout(stream, timeout)?;
    Ok(())
}

async fn serve<S: Service>(
    stream: TcpStream,
    remote: SocketAddr,
    permit: &ConnectionPermit,
    acceptor: TlsAcceptor,
    service: Arc<S>,
    metrics: &Metrics,
    closed: tokio_util::sync::CancellationToken,
) {
    if let Err(error) = set_options(&stream) {
        tracing::debug!(%error, "setting the options of a connection failed");
    }
    let stream = match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            metrics.tls_handshake_failed();
            if let Some(error) = drydock_connect::tls::Rejected::of(&error) {
                tracing::info!(%remote, %error, "client certificate rejected");
            } else {
                tracing::debug!(%remote, %error, "TLS handshake failed");
            }
            return;
        }
        Err(_) => {
            metrics.tls_handshake_failed();
            tracing::debug!(%remote, "TLS handshake timed out");
            return;
        }
    };
    let (_, session) = stream.get_ref();
    let http2 = session.alpn_protocol() == Some(b"h2");
    let certificates = session.peer_certificates().and_then(PeerCertificates::new);
    let peer = certificates
        .as_ref()
        .map_or(PeerKind::NoTrustedCertificate, |certificates| {
            service.peer(certificates)
        });
    if !permit.record_peer_kind(peer) {
        tracing::debug!(%remote, "connection closed: the remaining slots are reserved for clients with a trusted certificate");
        return;
    }
    let connection = Connection::new(remote, http2, certificates)
        .with_peer(peer)
        .with_priority(Arc::clone(permit.priority()));
    connection::serve(stream, connection, service, closed).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_kernel_closes_connections_of_peers_that_do_not_read() {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (_client, accepted) = tokio::join!(TcpStream::connect(address), listener.accept());
        let (stream, _) = accepted.unwrap();
        set_options(&stream).unwrap();
        assert_eq!(sockopt::tcp_user_timeout(&stream).unwrap(), 30_000);
        assert!(stream.nodelay().unwrap());
    }
}
