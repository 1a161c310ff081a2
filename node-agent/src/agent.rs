//! What the duties share: the client, the agent's Node, and what they tell each other.

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;

use drydock_client::nodeagent::Duty;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_connect::objects::Api;
use futures_util::StreamExt;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher;
use tokio::sync::watch;

use crate::record::Record;

/// What the agent publishes on its Node.
#[derive(Debug, Default)]
pub(crate) struct Offer {
    pub(crate) duties: BTreeSet<String>,
    /// Mirror pods, as `NAMESPACE/NAME`.
    pub(crate) static_pods: BTreeSet<String>,
    /// The inhibitor that blocks a reboot.
    pub(crate) inhibitor: Option<String>,
    /// Why logind rejected the reboot that is still wanted.
    pub(crate) rejection: Option<String>,
    /// When the userspace started, in microseconds since the kernel did.
    pub(crate) userspace_start: Option<u64>,
}

pub(crate) struct Agent {
    pub(crate) client: Client,
    pub(crate) watches: Client,
    pub(crate) node_name: String,
    pub(crate) boot_id: String,
    /// The last version that was seen.
    pub(crate) node: watch::Sender<Option<Arc<Node>>>,
    pub(crate) offer: watch::Sender<Offer>,
    /// The UID of the maintenance for which logind was asked to reboot.
    pub(crate) rebooting_for: watch::Sender<Option<String>>,
}

impl Agent {
    pub(crate) fn new(client: Client, watches: Client, node_name: &str, boot_id: &str) -> Self {
        Self {
            client,
            watches,
            node_name: node_name.to_owned(),
            boot_id: boot_id.to_owned(),
            node: watch::Sender::default(),
            offer: watch::Sender::default(),
            rebooting_for: watch::Sender::default(),
        }
    }

    pub(crate) fn nodes(&self) -> Api<Node> {
        Api::all(self.client.clone())
    }

    pub(crate) fn maintenances(&self) -> Api<NodeMaintenance> {
        Api::all(self.client.clone())
    }

    pub(crate) fn node(&self) -> Option<Arc<Node>> {
        self.node.borrow().clone()
    }

    /// `None` while it is unknown.
    pub(crate) fn record(&self) -> Option<Record> {
        Record::of(&*self.node()?)
    }

    /// Waits until the record is known and meets the condition.
    pub(crate) async fn until_record(&self, holds: impl Fn(&Record) -> bool) {
        let mut node = self.node.subscribe();
        let holds = |node: &Option<Arc<Node>>| {
            node.as_deref()
                .and_then(Record::of)
                .is_some_and(|one| holds(&one))
        };
        node.wait_for(holds).await.ok();
    }

    /// Sets a field of the offer, and returns whether that changed it.
    pub(crate) fn publish<T: PartialEq>(&self, field: fn(&mut Offer) -> &mut T, value: T) -> bool {
        self.offer.send_if_modified(|offer| {
            let field = field(offer);
            std::mem::replace(field, value) != *field
        })
    }

    pub(crate) fn set_duty(&self, duty: &Duty, is_on: bool) {
        self.offer.send_if_modified(|offer| {
            if is_on {
                offer.duties.insert(duty.as_str().to_owned())
            } else {
                offer.duties.remove(duty.as_str())
            }
        });
    }

    pub(crate) async fn watch_node(&self) -> ! {
        let api = Api::<Node>::all(self.watches.clone());
        let mut nodes = api.watcher(by_name(&self.node_name)).applied_objects().boxed();
        while let Some(node) = nodes.next().await {
            match node {
                Ok(mut node) => {
                    node.metadata.managed_fields = None;
                    self.node.send_replace(Some(Arc::new(node)));
                }
                Err(error) => tracing::warn!(%error, "the watch of the Node failed; retrying"),
            }
        }
        pending().await
    }
}

pub(crate) fn by_name(name: &str) -> watcher::Config {
    watcher::Config::default().fields(&format!("metadata.name={name}"))
}
