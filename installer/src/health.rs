//! `/livez` and `/readyz` for the kubelet.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;

use http::{Request, Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

const MAX_CONNECTIONS: usize = 64;
const CONNECTION_DEADLINE: Duration = Duration::from_secs(5);

/// Listens on IPv4 and IPv6, or on IPv4 where the kernel has no IPv6.
pub(crate) async fn listen(port: u16) -> io::Result<TcpListener> {
    let Ok(socket) = TcpSocket::new_v6() else {
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await;
    };
    rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv6Addr::UNSPECIFIED, port).into())?;
    socket.listen(128)
}

/// Serves for ever. It is ready while there are no `problems`.
pub(crate) async fn serve(listener: TcpListener, problems: watch::Receiver<Vec<String>>) {
    let mut connections = std::collections::VecDeque::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        let problems = problems.clone();
        let service = service_fn(move |request: Request<_>| {
            std::future::ready(Ok::<_, Infallible>(respond(
                request.uri().path(),
                &problems.borrow(),
            )))
        });
        let connection = http1::Builder::new()
            .keep_alive(false)
            .serve_connection(TokioIo::new(stream), service);
        connections.push_back(tokio::spawn(timeout(CONNECTION_DEADLINE, connection)));
        // Closing the oldest keeps idle clients from starving the kubelet.
        if connections.len() > MAX_CONNECTIONS
            && let Some(oldest) = connections.pop_front()
        {
            oldest.abort();
        }
    }
}

fn respond(path: &str, problems: &[String]) -> Response<String> {
    let (status, body) = match path {
        "/readyz" if !problems.is_empty() => (StatusCode::SERVICE_UNAVAILABLE, problems.join("\n")),
        "/readyz" | "/livez" => (StatusCode::OK, "ok".to_owned()),
        _ => (StatusCode::NOT_FOUND, "not found".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response
}
