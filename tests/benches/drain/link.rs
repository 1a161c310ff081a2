//! A TCP proxy on loopback that plays a slow link, and counts its bytes and round trips. TLS passes through it unchanged.
//!
//! All connections share the bandwidth. The link loses nothing, and has no slow start.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

const ROUND_TRIP: Duration = Duration::from_millis(150);
/// 10 Mbit/s.
const TIME_PER_BYTE: Duration = Duration::from_nanos(800);
/// How far a sender may be ahead of the link. Without a buffer, each late timer would leave the link idle.
const BUFFER: Duration = Duration::from_millis(20);
const CHUNK_BYTES: usize = 8192;
const CHUNKS_IN_FLIGHT: usize = 4096;

/// What has crossed the link.
#[derive(Clone, Copy)]
pub(crate) struct Traffic {
    /// In both directions.
    pub(crate) bytes: u64,
    /// The longest chain of exchanges in which the client has sent each after the response to the previous one. It includes the
    /// handshakes of TCP and TLS. The proxy cannot see whether the client had to wait, so this is an upper bound.
    pub(crate) round_trips: u64,
}

struct Direction {
    /// When the link has sent all that it was given.
    idle_at: Mutex<Instant>,
    bytes: AtomicU64,
    /// The number of the latest round trip whose bytes have arrived.
    arrived: AtomicU64,
}

impl Direction {
    fn new() -> Self {
        Self {
            idle_at: Mutex::new(Instant::now()),
            bytes: AtomicU64::new(0),
            arrived: AtomicU64::new(0),
        }
    }

    /// Forwards until `from` ends. `round_trip` gives the number of the round trip to which new bytes belong.
    async fn carry(
        &self,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
        round_trip: impl Fn() -> u64,
    ) -> Result<()> {
        let (sender, mut in_flight) = mpsc::channel(CHUNKS_IN_FLIGHT);
        let send = async move {
            loop {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                // What was sent before a reset still arrives.
                let Ok(length @ 1..) = from.read_buf(&mut chunk).await else {
                    return anyhow::Ok(());
                };
                self.bytes.fetch_add(length as u64, SeqCst);
                let sent_at = {
                    let mut idle_at = self.idle_at.lock().await;
                    *idle_at = Instant::now().max(*idle_at) + TIME_PER_BYTE * u32::try_from(length)?;
                    *idle_at
                };
                sender
                    .send((sent_at + ROUND_TRIP / 2, round_trip(), chunk))
                    .await?;
                if sent_at > Instant::now() + BUFFER {
                    sleep_until(sent_at - BUFFER).await;
                }
            }
        };
        let deliver = async {
            while let Some((at, number, chunk)) = in_flight.recv().await {
                sleep_until(at).await;
                self.arrived.fetch_max(number, SeqCst);
                to.write_all(&chunk).await?;
            }
            anyhow::Ok(to.shutdown().await?)
        };
        tokio::try_join!(send, deliver).map(drop)
    }
}

pub(crate) struct Link {
    pub(crate) address: SocketAddr,
    up: Direction,
    down: Direction,
}

impl Link {
    /// It accepts connections until the set is dropped.
    pub(crate) async fn start(server: SocketAddr) -> Result<(Arc<Self>, JoinSet<()>)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let link = Arc::new(Self {
            address: listener.local_addr()?,
            up: Direction::new(),
            down: Direction::new(),
        });
        let (shared, mut serving) = (Arc::clone(&link), JoinSet::new());
        serving.spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).forward(client, server));
            }
        });
        Ok((link, serving))
    }

    async fn forward(self: Arc<Self>, mut client: TcpStream, server: SocketAddr) -> Result<()> {
        let next = || self.down.arrived.load(SeqCst) + 1;
        // TCP's handshake.
        let handshake = next();
        sleep(ROUND_TRIP).await;
        self.down.arrived.fetch_max(handshake, SeqCst);
        let mut server = TcpStream::connect(server).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
        tokio::try_join!(
            self.up.carry(from_client, to_server, next),
            self.down
                .carry(from_server, to_client, || self.up.arrived.load(SeqCst)),
        )
        .map(drop)
    }

    /// The traffic of `work`, which must be the link's only user.
    pub(crate) async fn count<T>(&self, work: impl Future<Output = Result<T>>) -> Result<(T, Traffic)> {
        let totals = || Traffic {
            bytes: self.up.bytes.load(SeqCst) + self.down.bytes.load(SeqCst),
            round_trips: self.down.arrived.load(SeqCst),
        };
        // The previous client's last bytes are still in flight.
        sleep(ROUND_TRIP * 2).await;
        let before = totals();
        let result = work.await?;
        let after = totals();
        let traffic = Traffic {
            bytes: after.bytes - before.bytes,
            round_trips: after.round_trips - before.round_trips,
        };
        Ok((result, traffic))
    }
}
