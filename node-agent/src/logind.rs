//! systemd-logind, over the D-Bus socket that the command line names.

use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt;
use serde::Serialize;
use tokio::net::UnixStream;
use tokio::sync::Mutex;
use tokio::time::timeout;
use zbus::connection::Builder;
use zbus::{Connection, DynamicType, Message, MessageStream, OwnedFd, OwnedVariant};

use crate::error::Error;

const NAME: &str = "org.freedesktop.login1";
const PATH: &str = "/org/freedesktop/login1";
const MANAGER: &str = "org.freedesktop.login1.Manager";
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How soon a logind that has stopped responding is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) trait Logind {
    /// Delays shutdowns until it is dropped.
    type Inhibitor;

    async fn inhibit(&self) -> Result<Self::Inhibitor, Error>;
    /// How long an inhibitor can delay a shutdown.
    async fn max_delay(&self) -> Result<Duration, Error>;
    async fn is_inhibited_by(&self, who: &str) -> Result<bool, Error>;
    async fn is_shutting_down(&self) -> Result<bool, Error>;
    /// Waits until [`Self::is_shutting_down`] has this value.
    async fn until_shutting_down(&self, wanted: bool) -> Result<(), Error>;
    async fn reboot(&self) -> Result<(), Error>;
}

pub(crate) struct Bus {
    connection: Connection,
    signals: Mutex<MessageStream>,
}

impl Bus {
    /// Succeeds only if logind responds.
    pub(crate) async fn connect(socket: &Path) -> Result<Self, Error> {
        let stream = UnixStream::connect(socket)
            .await
            .and_then(UnixStream::into_std)
            .map_err(Error::file("connect to", socket))?;
        let connection = within("Hello", Builder::unix_stream(stream).build()).await?;
        let rule = format!("type='signal',sender='{NAME}',interface='{MANAGER}',member='PrepareForShutdown'");
        let signals = within(
            "AddMatch",
            MessageStream::for_match_rule(rule.as_str(), &connection, None),
        )
        .await?;
        let bus = Self {
            connection,
            signals: Mutex::new(signals),
        };
        bus.is_shutting_down().await?;
        Ok(bus)
    }

    async fn call(
        &self,
        interface: &str,
        method: &str,
        arguments: &(impl Serialize + DynamicType),
    ) -> zbus::Result<Message> {
        self.connection
            .call_method(Some(NAME), PATH, Some(interface), method, arguments)
            .await
    }

    async fn property<T>(&self, name: &'static str) -> Result<T, Error>
    where
        T: TryFrom<OwnedVariant, Error: Into<zbus::Error>>,
    {
        within(name, async {
            let reply = self
                .call("org.freedesktop.DBus.Properties", "Get", &(MANAGER, name))
                .await?;
            T::try_from(reply.body().deserialize::<OwnedVariant>()?).map_err(Into::into)
        })
        .await
    }
}

impl Logind for Bus {
    type Inhibitor = OwnedFd;

    async fn inhibit(&self) -> Result<OwnedFd, Error> {
        let arguments = ("shutdown", "drydock-node-agent", "Drain the node", "delay");
        within("Inhibit", async {
            self.call(MANAGER, "Inhibit", &arguments)
                .await?
                .body()
                .deserialize()
        })
        .await
    }

    async fn max_delay(&self) -> Result<Duration, Error> {
        self.property("InhibitDelayMaxUSec")
            .await
            .map(Duration::from_micros)
    }

    async fn is_inhibited_by(&self, who: &str) -> Result<bool, Error> {
        let inhibitors: Vec<(String, String, String, String, u32, u32)> = within("ListInhibitors", async {
            self.call(MANAGER, "ListInhibitors", &())
                .await?
                .body()
                .deserialize()
        })
        .await?;
        Ok(inhibitors.iter().any(|one| one.1 == who))
    }

    async fn is_shutting_down(&self) -> Result<bool, Error> {
        self.property("PreparingForShutdown").await
    }

    // The signal is only a cue to ask: any local user can send one to this connection.
    async fn until_shutting_down(&self, wanted: bool) -> Result<(), Error> {
        let mut signals = self.signals.lock().await;
        while self.is_shutting_down().await? != wanted {
            if let Ok(None) = timeout(CHECK_INTERVAL, signals.next()).await {
                return Err(Error::Logind(
                    "PrepareForShutdown",
                    "the bus has closed".to_owned(),
                ));
            }
        }
        Ok(())
    }

    async fn reboot(&self) -> Result<(), Error> {
        let is_interactive = false;
        within("Reboot", self.call(MANAGER, "Reboot", &is_interactive))
            .await
            .map(drop)
    }
}

fn within<T>(
    member: &'static str,
    call: impl Future<Output = zbus::Result<T>>,
) -> impl Future<Output = Result<T, Error>> {
    let call = Box::pin(call);
    async move {
        let cause = match timeout(CALL_TIMEOUT, call).await {
            Ok(Ok(reply)) => return Ok(reply),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no reply within {} s", CALL_TIMEOUT.as_secs()),
        };
        Err(Error::Logind(member, cause))
    }
}
