//! The processes of a cluster on one machine.
//!
//! The binaries are built from Go modules by `tests/cluster/build.sh`, once per machine.

mod audit_policy;
mod authorizer;
mod balancer;
mod binaries;
mod chart_defaults;
mod control_plane;
mod detached;
mod drydock;
mod etcd;
mod folder;
mod gate;
mod kubeconfig;
mod namespaces;
mod neighbour;
mod node;
mod on_demand;
pub mod pki;
mod ports;
mod process;
mod sample_apiserver;
mod server;
mod webhooks;

pub use self::audit_policy::{AUDITED_GROUP, AUDITED_RULES};
pub use self::authorizer::{WebhookAuthorizer, WebhookPosition};
pub use self::balancer::balance;
pub use self::binaries::{
    Binaries, DEFAULT_KUBERNETES_VERSION, any_prometheus, argo_rollouts, built, descheduler, helm, karpenter,
    kubectl, own as own_binaries, prometheus, vpa,
};
pub use self::chart_defaults::ChartDefaults;
pub(crate) use self::control_plane::client as client_of;
pub use self::control_plane::{Component, ControlPlane, Options};
pub use self::detached::end_detached;
pub use self::drydock::{Drydock, NAMESPACE, Part, Road, SERVER_NAME};
pub use self::etcd::Etcd;
pub use self::folder::Folder;
pub use self::gate::Gate;
pub use self::kubeconfig::Kubeconfig;
pub use self::namespaces::Namespaces;
pub use self::neighbour::Neighbour;
pub use self::node::node;
pub use self::on_demand::OnDemand;
pub use self::ports::Ports;
pub use self::process::{Lifetime, Process, Processes};
pub use self::sample_apiserver::SampleApiServer;
pub use self::server::Server;
pub use self::webhooks::{Webhooks, inject_path, secret_path};
