//! The web page's HTTP server, which listens only on loopback.

use std::io;
use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use http::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use super::routes::{Query, Route, route};

const MAX_CONNECTIONS: usize = 128;
const HEADER_DEADLINE: Duration = Duration::from_secs(5);
/// The longest that a connection may last. Keep-alive is off, so this is the deadline of one request.
const CONNECTION_DEADLINE: Duration = Duration::from_mins(1);

pub(crate) struct Server {
    listener: TcpListener,
    token: String,
    /// The page's URL, which contains the secret token.
    pub(crate) url: String,
}

impl Server {
    pub(crate) async fn bind(port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        // The token has 122 random bits from the operating system's generator.
        let token = uuid::Uuid::new_v4().simple().to_string();
        let url = format!("http://{}/{token}/", listener.local_addr()?);
        Ok(Self { listener, token, url })
    }

    /// Accepts connections and serves their requests. Never returns.
    pub(crate) async fn serve(&self, respond: impl AsyncFn(Query) -> Response<String>) {
        let respond = &respond;
        let service = service_fn(move |request| async move {
            Ok::<_, !>(match route(&request, &self.token) {
                Route::Fixed(response) => response,
                Route::Query(query) => respond(query).await,
            })
        });
        stream::poll_fn(|context| self.listener.poll_accept(context).map(Some))
            .for_each_concurrent(MAX_CONNECTIONS, |accepted| async move {
                let Ok((stream, _)) = accepted else {
                    return sleep(Duration::from_secs(1)).await;
                };
                let connection = http1::Builder::new()
                    .keep_alive(false)
                    .timer(TokioTimer::new())
                    .header_read_timeout(HEADER_DEADLINE)
                    .serve_connection(TokioIo::new(stream), service);
                // Ignore errors: the page itself reports a failed request.
                drop(timeout(CONNECTION_DEADLINE, connection).await);
            })
            .await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    use super::*;
    use crate::commands::ui::routes::json;

    #[tokio::test]
    async fn a_server_listens_on_loopback_and_accepts_only_its_own_token() {
        let (server, other) = (Server::bind(0).await.unwrap(), Server::bind(0).await.unwrap());
        let address = server.listener.local_addr().unwrap();
        assert!(address.ip().is_loopback());
        for (token, status) in [(&server.token, "HTTP/1.1 200"), (&other.token, "HTTP/1.1 403")] {
            let mut stream = TcpStream::connect(address).await.unwrap();
            let request = format!("GET /{token}/state HTTP/1.1\r\nHost: {address}\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            tokio::select! {
                () = server.serve(async |_| json(&())) => {}
                _ = stream.read_to_string(&mut response) => {}
            }
            assert!(response.starts_with(status), "{response}");
        }
    }
}
