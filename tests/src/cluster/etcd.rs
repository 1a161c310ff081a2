//! An etcd of one or several members, with or without TLS, whose members can be killed, paused and cut off.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::Signal;
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

use super::binaries::etcd_folder;
use super::control_plane::{NO_FSYNC, flag};
use super::folder::Folder;
use super::namespaces::Namespaces;
use super::pki::{Authority, Validity};
use super::ports::Ports;
use super::process::{Lifetime, Process, Processes};
use crate::clients::eventually;
use crate::lock;

const START_ATTEMPTS: usize = 5;
const START_DEADLINE: Duration = Duration::from_mins(1);
/// How long a command of an operator may take.
const COMMAND_DEADLINE: Duration = Duration::from_secs(20);
/// The link that names the folder with the current certificates, as in a mounted Secret.
const CERTIFICATES: &str = "certificates";

/// Where a member listens.
#[derive(Clone, Copy, Debug)]
struct Addresses {
    client: SocketAddr,
    peer: SocketAddr,
}

/// The members and their data. Dropping it kills the processes.
pub struct Etcd {
    // Before the folder: the processes end before their files go.
    processes: Processes<usize>,
    namespaces: Option<Namespaces>,
    folder: Folder,
    binaries: PathBuf,
    addresses: Vec<Addresses>,
    flags: Vec<String>,
    /// `None` without TLS.
    authority: Option<Mutex<Authority>>,
}

impl Etcd {
    /// The flag for every test that is not about durability.
    pub const NO_FSYNC: &str = NO_FSYNC;

    /// Builds etcd if this machine has none, and starts an empty one of `count` members with more flags. Each of several has a
    /// network namespace of its own where this process may make some; otherwise all listen on loopback.
    ///
    /// # Errors
    /// It cannot be built, ended, or was not ready in time.
    pub async fn start(count: usize, flags: &[&str]) -> Result<Self> {
        Self::launch(count, flags, true).await
    }

    /// Starts an empty etcd without TLS, whose members all listen on loopback.
    pub async fn start_plain(count: usize, flags: &[&str]) -> Result<Self> {
        Self::launch(count, flags, false).await
    }

    /// Tries again if another process takes a port before a member has bound it.
    async fn launch(count: usize, flags: &[&str], has_tls: bool) -> Result<Self> {
        for _ in 0..START_ATTEMPTS {
            let members = Self::spawn(count, flags, has_tls).await?;
            let lost_a_port = eventually("a port to be taken", START_DEADLINE, async || {
                let log = |member| {
                    std::fs::read_to_string(members.folder.path().join(format!("etcd-{member}.log")))
                };
                let mut logs = (0..count).flat_map(log);
                Ok(logs
                    .any(|log| log.contains("address already in use"))
                    .then_some(()))
            });
            tokio::select! {
                healthy = members.healthy() => healthy.map(drop)?,
                Ok(()) = lost_a_port => continue,
            }
            return Ok(members);
        }
        bail!("other processes took the ports of etcd {START_ATTEMPTS} times")
    }

    async fn spawn(count: usize, flags: &[&str], has_tls: bool) -> Result<Self> {
        let authority = has_tls.then(|| Authority::new("etcd")).transpose()?;
        let folder = Folder::temporary()?;
        let namespaces = if count > 1 && has_tls && Namespaces::are_possible() {
            Some(Namespaces::new(count, folder.path()).await?)
        } else {
            None
        };
        let mut addresses = Vec::new();
        let mut ports = Ports::reserve(2 * count)?;
        for member in 0..count {
            let (client, peer) = (ports.take()?, ports.take()?);
            addresses.push(match &namespaces {
                None => Addresses { client, peer },
                Some(namespaces) => {
                    let address = namespaces.member_address(member)?;
                    Addresses {
                        client: (address, client.port()).into(),
                        peer: (address, peer.port()).into(),
                    }
                }
            });
        }
        let members = Self {
            processes: Processes::default(),
            namespaces,
            folder,
            binaries: etcd_folder().await?,
            addresses,
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            authority: authority.map(Mutex::new),
        };
        if has_tls {
            members.renew_certificates()?;
        }
        for member in 0..count {
            members.start_member(member)?;
        }
        Ok(members)
    }

    /// The folder with its data and logs.
    pub fn folder(&self) -> &Folder {
        &self.folder
    }

    /// The number of members.
    pub fn count(&self) -> usize {
        self.addresses.len()
    }

    /// Starts a member with its data; it is ready when [`healthy`](Self::healthy) says so.
    ///
    /// # Errors
    /// It cannot be started.
    pub fn start_member(&self, member: usize) -> Result<()> {
        let own = self.addresses.get(member).context("a member")?;
        let (client, peer) = (self.url(own), format!("http://{}", own.peer));
        let binary = self.binaries.join("etcd");
        let mut command = match &self.namespaces {
            Some(namespaces) => namespaces.command(member, &binary)?,
            None => Command::new(&binary),
        };
        command
            .arg(flag("name", name_of(member)))
            .arg(flag("data-dir", self.data(member).display()))
            .arg(flag("listen-client-urls", &client))
            .arg(flag("advertise-client-urls", &client))
            .arg(flag("listen-peer-urls", &peer))
            .arg(flag("initial-advertise-peer-urls", &peer))
            .arg(flag("initial-cluster", self.initial_cluster()))
            .args(self.tls_flags(["trusted-ca-file", "cert-file", "key-file"], "server"))
            .args(self.authority.is_some().then_some("--client-cert-auth"))
            .arg("--log-level=warn")
            .args(&self.flags);
        let name = format!("etcd-{member}");
        let process = Process::spawn(command, &name, self.folder.path(), Lifetime::WithParent)?;
        self.processes.insert(member, process);
        Ok(())
    }

    pub fn data(&self, member: usize) -> PathBuf {
        self.folder.path().join(format!("data-{member}"))
    }

    /// The process ID of a member that runs.
    pub fn process_id(&self, member: usize) -> Option<u32> {
        self.processes.id(&member)
    }

    pub fn kill(&self, member: usize) {
        self.processes.kill(&member);
    }

    /// Stops the process of a member without ending it.
    ///
    /// # Errors
    /// It does not run.
    pub fn pause(&self, member: usize) -> Result<()> {
        self.processes.signal(&member, Signal::STOP)
    }

    /// Lets it go on.
    ///
    /// # Errors
    /// It does not run.
    pub fn resume(&self, member: usize) -> Result<()> {
        self.processes.signal(&member, Signal::CONT)
    }

    /// Whether the link of a member can be taken down: each has a network namespace.
    pub fn can_be_cut_off(&self) -> bool {
        self.namespaces.is_some()
    }

    /// Takes the link of a member down or up: nobody reaches it, and it reaches nobody.
    ///
    /// # Errors
    /// It has no network namespace.
    pub fn set_link(&self, member: usize, is_up: bool) -> Result<()> {
        let namespaces = self.namespaces.as_ref().context("members have namespaces")?;
        namespaces.set_link(member, is_up)
    }

    /// Waits until every member serves and knows the same leader; returns its number.
    ///
    /// # Errors
    /// They do not within a minute.
    pub async fn healthy(&self) -> Result<usize> {
        eventually("every member of etcd to serve", START_DEADLINE, async || {
            let status = self
                .etcdctl(&["endpoint", "status", "--write-out=json"], &[])
                .await?;
            let status: Vec<Value> = serde_json::from_str(&status).context("read the status")?;
            let part = |member: &Value, path: &str| member.pointer(path).and_then(Value::as_u64);
            let leaders: Vec<_> = status.iter().map(|it| part(it, "/Status/leader")).collect();
            let leader = leaders.first().copied().flatten().filter(|leader| *leader != 0);
            if status.len() != self.count() || leaders.iter().any(|it| *it != leader) {
                return Ok(None);
            }
            Ok(status
                .iter()
                .position(|it| part(it, "/Status/header/member_id") == leader))
        })
        .await
    }

    /// Runs etcdctl at all members with this standard input and returns what it prints.
    ///
    /// # Errors
    /// It fails, or does not end in time.
    pub async fn etcdctl(&self, arguments: &[&str], input: &[u8]) -> Result<String> {
        let mut command = tokio::process::Command::from(self.etcdctl_command());
        command
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let mut process = command.spawn().context("start etcdctl")?;
        let mut pipe = process.stdin.take().context("a pipe")?;
        pipe.write_all(input).await.context("write to etcdctl")?;
        drop(pipe);
        let output = timeout(COMMAND_DEADLINE, process.wait_with_output()).await;
        let output = output.context("etcdctl does not end")??;
        ensure!(
            output.status.success(),
            "etcdctl {}: {}",
            arguments.join(" "),
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).context("etcdctl prints text")
    }

    /// The command `etcdctl` with the URLs of all members and the certificate of a client.
    pub fn etcdctl_command(&self) -> Command {
        let mut command = Command::new(self.binaries.join("etcdctl"));
        command
            .arg(flag("endpoints", self.endpoints().join(",")))
            .args(self.tls_flags(["cacert", "cert", "key"], "client"));
        command
    }

    /// The flags of these names for the CA, and for the certificate and key of `client` or `server`. None without TLS.
    fn tls_flags(&self, names: [&str; 3], side: &str) -> Vec<String> {
        let files = ["ca.crt".to_owned(), format!("{side}.crt"), format!("{side}.key")];
        let flags = names.into_iter().zip(files).filter(|_| self.authority.is_some());
        flags
            .map(|(name, file)| flag(name, self.file(&file).display()))
            .collect()
    }

    fn url(&self, member: &Addresses) -> String {
        let scheme = if self.authority.is_some() { "https" } else { "http" };
        format!("{scheme}://{}", member.client)
    }

    /// The folder of `etcd`, `etcdctl` and `etcdutl`.
    pub fn binaries(&self) -> &Path {
        &self.binaries
    }

    /// The client URLs.
    pub fn endpoints(&self) -> Vec<String> {
        self.addresses.iter().map(|member| self.url(member)).collect()
    }

    /// Replaces the CA and all certificates. A member trusts the new CA once it has restarted.
    pub fn replace_authority(&self) -> Result<()> {
        *lock(self.authority.as_ref().context("this etcd has no TLS")?) = Authority::new("etcd")?;
        self.renew_certificates()
    }

    /// Replaces the certificates of members and clients, and their keys, all at once.
    ///
    /// # Errors
    /// They cannot be made or written.
    pub fn renew_certificates(&self) -> Result<()> {
        let authority = lock(self.authority.as_ref().context("this etcd has no TLS")?);
        let link = self.folder.path().join(CERTIFICATES);
        let before = std::fs::read_link(&link).ok();
        let folder = tempfile::Builder::new()
            .prefix(CERTIFICATES)
            .tempdir_in(self.folder.path())
            .context("make a folder for certificates")?
            .keep();
        let mut addresses: Vec<IpAddr> = self.addresses.iter().map(|it| it.client.ip()).collect();
        addresses.push(Ipv4Addr::LOCALHOST.into());
        let server = authority.serving_at(&addresses, Validity::Current)?;
        let client = authority.client("drydock", None, Validity::Current)?;
        for (name, text) in [
            ("ca.crt", &authority.certificate()),
            ("server.crt", &server.certificate),
            ("server.key", &server.key),
            ("client.crt", &client.certificate),
            ("client.key", &client.key),
        ] {
            let path = folder.join(name);
            std::fs::write(&path, text).with_context(|| format!("write {}", path.display()))?;
        }
        let new_link = folder.with_extension("link");
        std::os::unix::fs::symlink(&folder, &new_link).context("link the certificates")?;
        std::fs::rename(&new_link, &link).context("replace the link to the certificates")?;
        if let Some(before) = before {
            std::fs::remove_dir_all(&before).with_context(|| format!("remove {}", before.display()))?;
        }
        Ok(())
    }

    /// The path of `ca.crt`, `client.crt` or `client.key`. It stays the same when they are renewed.
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(CERTIFICATES).join(name)
    }

    /// What a shell needs for the commands of an operator at the machine of one member: etcd's own variables for the member,
    /// those of etcdctl, and the URLs and files that a server is given.
    ///
    /// # Errors
    /// There is no such member.
    pub fn environment(&self, member: usize) -> Result<Vec<(&'static str, String)>> {
        let own = self.addresses.get(member).context("a member")?;
        let file = |name| self.file(name).display().to_string();
        Ok(vec![
            ("ETCD_NAME", name_of(member)),
            ("ETCD_DATA_DIR", self.data(member).display().to_string()),
            ("ETCD_INITIAL_CLUSTER", self.initial_cluster()),
            ("ETCD_INITIAL_ADVERTISE_PEER_URLS", format!("http://{}", own.peer)),
            ("ETCDCTL_ENDPOINTS", self.url(own)),
            ("ETCDCTL_CACERT", file("ca.crt")),
            ("ETCDCTL_CERT", file("client.crt")),
            ("ETCDCTL_KEY", file("client.key")),
            ("ETCD_SERVERS", self.endpoints().join(",")),
            ("ETCD_CAFILE", file("ca.crt")),
            ("ETCD_CERTFILE", file("client.crt")),
            ("ETCD_KEYFILE", file("client.key")),
        ])
    }

    /// All members, as etcd is told them.
    fn initial_cluster(&self) -> String {
        let members = (0..).zip(&self.addresses);
        let all: Vec<String> = members
            .map(|(number, it)| format!("{}=http://{}", name_of(number), it.peer))
            .collect();
        all.join(",")
    }

    /// The flags of a server that stores its objects in it.
    pub fn server_flags(&self) -> Vec<String> {
        let mut flags = self.tls_flags(["etcd-cafile", "etcd-certfile", "etcd-keyfile"], "client");
        flags.push("--storage-backend=etcd".to_owned());
        flags.push(flag("etcd-servers", self.endpoints().join(",")));
        flags
    }
}

fn name_of(member: usize) -> String {
    format!("m{member}")
}
