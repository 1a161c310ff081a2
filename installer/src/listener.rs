//! The HTTP server of both ports: one request per connection, with a deadline.
//!
//! Without keep-alive, kube-apiserver has no pooled connection that could outlast a pod of the stand-in.

use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use http::request::Parts;
use http::{Request, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

const MAX_CONNECTIONS: usize = 256;
const MAX_BUFFER_BYTES: usize = 128 * 1024;
const CONNECTION_DEADLINE: Duration = Duration::from_secs(5);

/// Listens on IPv4 and IPv6, or on IPv4 where the kernel has no IPv6.
pub(crate) async fn listen(port: u16) -> io::Result<TcpListener> {
    drydock_connect::serving::bind((Ipv4Addr::UNSPECIFIED, port).into()).await
}

/// Serves for ever.
pub(crate) async fn serve(
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    respond: impl Fn(&Parts) -> Response<String> + Clone + Send + Sync + 'static,
) {
    let mut connections = VecDeque::<JoinHandle<_>>::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let (tls, respond) = (tls.clone(), respond.clone());
        let connection = async move {
            match tls {
                Some(tls) => exchange(tls.accept(stream).await.ok()?, respond).await,
                None => exchange(stream, respond).await,
            }
        };
        connections.retain(|connection| !connection.is_finished());
        connections.push_back(tokio::spawn(timeout(CONNECTION_DEADLINE, Box::pin(connection))));
        // Closing the oldest keeps idle clients from starving the kubelet and kube-apiserver.
        if connections.len() > MAX_CONNECTIONS
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    respond: impl Fn(&Parts) -> Response<String>,
) -> Option<()> {
    let service = service_fn(move |request: Request<Incoming>| {
        let (parts, mut body) = request.into_parts();
        let response = respond(&parts);
        async move {
            // Closing a connection with unread data resets it, and the client would lose the response.
            while let Some(Ok(_)) = body.frame().await {}
            Ok::<_, !>(response)
        }
    });
    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(MAX_BUFFER_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    connection.await.ok()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn each_response_says_that_its_connection_ends() {
        let (mut client, stream) = tokio::io::duplex(4096);
        client
            .write_all(b"POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\n{}")
            .await
            .unwrap();
        let exchanged = exchange(stream, |_| Response::new(String::new()));
        timeout(CONNECTION_DEADLINE, Box::pin(exchanged))
            .await
            .unwrap()
            .unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        assert!(response.contains("connection: close"), "{response}");
    }
}
