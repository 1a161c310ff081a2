//! The errors that keep the server from starting, or stop it.

use std::net::SocketAddr;

use drydock_client::GROUP;
use drydock_storage::StoreError;

use crate::audit::AuditError;
use crate::backend;
use crate::encryption::EncryptionError;
use crate::host::HostError;
use crate::host::kube::StartError;
use crate::http::tls::TlsError;
use crate::registry::registration::UnusableSchema;
use crate::telemetry::TelemetryError;

/// Why the server did not start, or stopped because of a failure.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// Logging or tracing cannot be set up.
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    /// The server cannot connect to kube-apiserver, or load its authentication settings.
    #[error(transparent)]
    Host(#[from] StartError),
    /// The group-versions that kube-apiserver serves itself cannot be read.
    #[error("cannot find out which versions of {GROUP} kube-apiserver serves")]
    Lookup(#[source] HostError),
    /// kube-apiserver itself serves one of this server's group-versions.
    #[error(
        "kube-apiserver serves {GROUP}/{version} itself: this server must not claim it. Serve it from one place only: turn \
         it off with --runtime-config={GROUP}/{version}=false on kube-apiserver, or do not run this server"
    )]
    VersionServedByHost {
        /// The version that both servers would serve.
        version: &'static str,
    },
    /// The audit log cannot be started.
    #[error(transparent)]
    Audit(#[from] AuditError),
    /// The store cannot be opened.
    #[error(transparent)]
    Open(#[from] backend::OpenError),
    /// Encryption at rest cannot be configured.
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    /// The store has failed.
    #[error("the storage has failed: {0}")]
    StoreFailed(String),
    /// The task that feeds a watch cache ended: the cache would never see another change.
    #[error("a watch cache stopped watching the storage")]
    CacheEnded,
    /// A watch of kube-apiserver has ended, so the cached CAs, namespaces or other objects would go stale.
    #[error("stopped watching kube-apiserver")]
    HostWatchEnded,
    /// Closing the store at shutdown failed.
    #[error("the storage did not close")]
    Close(#[source] StoreError),
    /// A schema of our own kinds cannot be read: a bug of this program.
    #[error(transparent)]
    Schema(#[from] UnusableSchema),
    /// The serving certificate cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// No certificate was given.
    #[error("--tls-cert-file and --tls-private-key-file are needed")]
    NoCertificate,
    /// The port cannot be bound.
    #[error("cannot listen on {address}")]
    Bind {
        address: SocketAddr,
        /// The operating system's error.
        #[source]
        source: std::io::Error,
    },
    /// The operating system provides no random bytes, or no signal handlers.
    #[error("the machine lacks {0}")]
    OperatingSystem(&'static str),
}
