//! The cache behind the web page: the parts of the watched objects that the page shows.

use drydock_analysis::explain::{Blocked, blocked_since};
use drydock_client::evictionrequest::{BLOCKED, EvictionRequest};
use drydock_client::metadata::Lean;
use drydock_client::nodemaintenance::{NodeMaintenance, STATUS_ANNOTATION};
use drydock_client::noderollout::{FINISHED_ANNOTATION_PREFIX, NodeRollout, TRIGGER_ANNOTATION_PREFIX};
use drydock_connect::objects::Reflector;
use drydock_drain::history::{DrainRecord, StoreLoss};
use drydock_drain::node_drain::deadlines::DrainDeadlines;
use drydock_drain::node_drain::{DeadlineSetting, cordon_fields, preemption_condition};
use drydock_drain::nodes::BRIDGED_DRAIN_ANNOTATION;
use drydock_drain::phrases;
use drydock_drain::text::plain_names;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition, NodeStatus};
use kube::api::ObjectMeta;
use kube::runtime::watcher::Event;
use serde::Serialize;

use crate::connection::api::ApiKind;
use crate::error::Error;
use crate::terminal::same_cluster::SameCluster;
use crate::views::other_drains::{OtherBlockers, PodsLeft};
use crate::views::progress::DrainBlocker;
use crate::views::standing::Standing;

/// Everything that the page's state is computed from.
#[derive(Default)]
pub(crate) struct Cache {
    /// A counter that grows with every change, so that the browser can skip an unchanged state.
    pub(crate) revision: u64,
    pub(crate) nodes: Store<Node>,
    pub(crate) maintenances: Store<Lean<NodeMaintenance>>,
    pub(crate) rollouts: Store<Lean<NodeRollout>>,
    pub(crate) requests: Store<Lean<EvictionRequest>>,
    pub(crate) health: Health,
    /// The drains that the controller has recorded. With these, the page also counts the pods that were removed before it was
    /// opened.
    pub(crate) drains: Vec<DrainRecord>,
    /// The chart value `bridge.deadline`, read while another program has cordoned a node.
    pub(crate) bridge_deadline: Option<DeadlineSetting>,
    pub(crate) left_by_others: PodsLeft,
    pub(crate) other_blockers: OtherBlockers,
}

/// Failures that no watch reports.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Health {
    pub(crate) unreachable: Option<String>,
    pub(crate) controller_down: Option<String>,
    #[serde(skip)]
    pub(crate) store_loss: Option<StoreLoss>,
}

/// The state of the watch that fills a [`Store`].
#[derive(Debug, Default, PartialEq, Serialize)]
#[serde(tag = "status", content = "message")]
pub(crate) enum WatchStatus {
    #[default]
    Loading,
    Live,
    Forbidden(String),
    Failed(String),
}

/// A kind that the page watches. Of each object, the cache keeps only what `keep` returns.
pub(crate) trait Cached: ApiKind {
    type Kept: PartialEq;

    /// The part of the object to cache; `None` for an object that the page does not show.
    fn keep(self) -> Option<Self::Kept>;
}

/// The objects of one kind, ordered by namespace and name.
#[derive(Default)]
pub(crate) struct Store<K: Cached> {
    pub(crate) source: WatchStatus,
    objects: Reflector<K::Kept>,
}

impl<K: Cached> Store<K> {
    pub(crate) fn values(&self) -> impl Iterator<Item = &K::Kept> {
        self.objects.values()
    }

    /// Applies a watch event. Returns whether anything that the page shows may have changed.
    pub(crate) fn apply(&mut self, event: Event<K>) -> bool {
        if matches!(event, Event::InitDone) {
            self.source = WatchStatus::Live;
        }
        self.objects.apply(event, K::keep)
    }

    /// Records a failed watch. The cached objects are kept during an outage, but dropped if the user may no longer read them.
    pub(crate) fn fail(&mut self, error: &Error, same_cluster: &SameCluster) {
        self.source = if error.is_forbidden() {
            self.objects = Reflector::default();
            WatchStatus::Forbidden(error.to_string())
        } else {
            WatchStatus::Failed(error.with_advice(same_cluster))
        };
    }
}

impl Cached for Node {
    type Kept = Self;

    /// Keeps the spec, most of the metadata, and two conditions: `Ready` and Azure's preemption notice. Drops most annotations,
    /// and the `managedFields` that do not concern the cordon. A kubelet's heartbeat changes nothing that is kept.
    fn keep(self) -> Option<Self> {
        let cordon = cordon_fields(&self);
        let notice = preemption_condition(&self).cloned();
        let mut annotations = self.metadata.annotations.unwrap_or_default();
        annotations.retain(|key, _| {
            key == STATUS_ANNOTATION
                || key == BRIDGED_DRAIN_ANNOTATION
                || key.starts_with(FINISHED_ANNOTATION_PREFIX)
                || key.starts_with(TRIGGER_ANNOTATION_PREFIX)
        });
        let status = self.status.map(|status| {
            let ready = status
                .conditions
                .into_iter()
                .flatten()
                .find(|one| one.type_ == "Ready");
            let kept = ready.into_iter().chain(notice).map(|one| NodeCondition {
                last_heartbeat_time: None,
                ..one
            });
            NodeStatus {
                conditions: Some(kept.collect()),
                ..NodeStatus::default()
            }
        });
        let metadata = ObjectMeta {
            annotations: Some(annotations),
            managed_fields: cordon,
            resource_version: None,
            ..self.metadata
        };
        Some(Self {
            metadata,
            spec: self.spec,
            status,
        })
    }
}

impl Cached for Lean<NodeMaintenance> {
    type Kept = NodeMaintenance;

    fn keep(self) -> Option<NodeMaintenance> {
        Some(self.0)
    }
}

impl Cached for Lean<NodeRollout> {
    type Kept = NodeRollout;

    fn keep(self) -> Option<NodeRollout> {
        Some(self.0)
    }
}

/// A pod's eviction in progress: an unfinished EvictionRequest, or a blocker that is a normal wait.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub(crate) struct Eviction {
    /// `NAMESPACE/POD`.
    pub(crate) pod: String,
    pub(crate) since: Option<Timestamp>,
    pub(crate) standing: Standing,
    /// The display name of the active interceptor: the step, such as a hook, that the eviction waits for.
    pub(crate) interceptor: Option<String>,
    message: String,
    #[serde(skip)]
    pub(crate) blocked: Option<Blocked>,
}

/// Converts a blocker that is a normal wait, such as for a hook's Job. The page then shows the pod as an eviction in progress,
/// and not as a problem.
impl From<DrainBlocker> for Eviction {
    fn from(blocker: DrainBlocker) -> Self {
        Self {
            standing: Standing::of_reason(&blocker.reason),
            pod: blocker.pod,
            since: blocker.since,
            interceptor: None,
            message: blocker.message,
            blocked: None,
        }
    }
}

impl Cached for Lean<EvictionRequest> {
    type Kept = Eviction;

    fn keep(self) -> Option<Eviction> {
        // Shorten messages, which can have 32 KiB. The page's view of a single pod shows them in full.
        let short = |message: &str| crate::terminal::cut(message, 300);
        let cause = DrainDeadlines::of(&self.0).and_then(|deadlines| deadlines.stays_because);
        let stay = cause.map(|cause| {
            format!(
                "{} If the drain has stopped, start it again.",
                phrases::leaves_last(cause)
            )
        });
        let standing = Standing::of_request(&self.0);
        let EvictionRequest {
            metadata,
            spec,
            status,
        } = self.0;
        let status = status.unwrap_or_default();
        if status.is_finished() {
            return None;
        }
        let active = status.active_interceptors.first();
        let report = status.interceptors.iter().find(|one| Some(&one.name) == active);
        let blocked = status
            .conditions
            .iter()
            .find(|one| one.type_ == BLOCKED && one.status == "True");
        Some(Eviction {
            pod: format!("{}/{}", metadata.namespace?, spec.target.pod?.name),
            since: metadata.creation_timestamp.map(|time| time.0),
            standing,
            interceptor: active.map(|name| plain_names::interceptor(name)),
            message: report
                .map(|one| one.message.as_str())
                .filter(|message| !message.is_empty() && !phrases::is_rejection(message))
                .or(stay.as_deref())
                .map_or_default(short),
            blocked: blocked.map(|one| Blocked {
                reason: one.reason.clone(),
                since: Some(blocked_since(&status, one)),
                message: short(&one.message),
            }),
        })
    }
}
