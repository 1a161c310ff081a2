//! systemd-logind, and two properties of systemd itself, over the D-Bus socket that the command line names.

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
use crate::inhibitors::Inhibitor;

const NAME: &str = "org.freedesktop.login1";
const PATH: &str = "/org/freedesktop/login1";
const MANAGER: &str = "org.freedesktop.login1.Manager";
const PROPERTIES: &str = "org.freedesktop.DBus.Properties";
const SYSTEMD: &str = "org.freedesktop.systemd1";
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How soon a logind that has stopped responding is noticed.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

pub(crate) trait Logind {
    /// Delays shutdowns until it is dropped.
    type Lock;

    async fn inhibit(&self) -> Result<Self::Lock, Error>;
    /// How long an inhibitor can delay a shutdown.
    async fn max_delay(&self) -> Result<Duration, Error>;
    async fn inhibitors(&self) -> Result<Vec<Inhibitor>, Error>;
    /// The major version; `None` on a node without systemd.
    async fn systemd_version(&self) -> Result<Option<u32>, Error>;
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

    /// When the userspace last started, in microseconds since the kernel did; `None` on a node without systemd.
    ///
    /// Every soft reboot passes through sysinit.target again. `SoftRebootsCount` would miss systemd 254 and 255.
    pub(crate) async fn userspace_start(&self) -> Result<Option<u64>, Error> {
        self.systemd_property("/unit/sysinit_2etarget", "Unit", "ActiveEnterTimestampMonotonic")
            .await
    }

    async fn systemd_property<T>(
        &self,
        path: &str,
        interface: &str,
        name: &'static str,
    ) -> Result<Option<T>, Error>
    where
        T: TryFrom<OwnedVariant, Error: Into<zbus::Error>>,
    {
        let path = format!("/org/freedesktop/systemd1{path}");
        let interface = format!("{SYSTEMD}.{interface}");
        within(name, async {
            let arguments = (interface.as_str(), name);
            let call = self.connection.call_method(
                Some(SYSTEMD),
                path.as_str(),
                Some(PROPERTIES),
                "Get",
                &arguments,
            );
            match call.await {
                Err(error @ (zbus::Error::MethodError(..) | zbus::Error::FDO(_))) => {
                    tracing::warn!(%error, "cannot read {name} from systemd");
                    Ok(None)
                }
                reply => variant(&reply?).map(Some),
            }
        })
        .await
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
            variant(&self.call(PROPERTIES, "Get", &(MANAGER, name)).await?)
        })
        .await
    }
}

impl Logind for Bus {
    type Lock = OwnedFd;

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

    async fn inhibitors(&self) -> Result<Vec<Inhibitor>, Error> {
        let rows: Vec<(String, String, String, String, u32, u32)> = within("ListInhibitors", async {
            self.call(MANAGER, "ListInhibitors", &())
                .await?
                .body()
                .deserialize()
        })
        .await?;
        let inhibitor = |(what, who, why, mode, _uid, pid)| Inhibitor {
            what,
            who,
            why,
            mode,
            pid,
        };
        Ok(rows.into_iter().map(inhibitor).collect())
    }

    async fn systemd_version(&self) -> Result<Option<u32>, Error> {
        let version: Option<String> = self.systemd_property("", "Manager", "Version").await?;
        Ok(version.and_then(|text| major_version(&text)))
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

/// Distributions decorate the version, as in `249.11-0ubuntu3.12` and `v245.4-1.fc32`.
fn major_version(text: &str) -> Option<u32> {
    let mut numbers = text.split(|one: char| !one.is_ascii_digit());
    numbers.find_map(|number| number.parse().ok())
}

fn variant<T>(reply: &Message) -> zbus::Result<T>
where
    T: TryFrom<OwnedVariant, Error: Into<zbus::Error>>,
{
    T::try_from(reply.body().deserialize::<OwnedVariant>()?).map_err(Into::into)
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
