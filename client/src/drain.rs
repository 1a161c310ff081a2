//! Drains nodes, and waits for the result. The role `drydock-node-operator` has the permissions.
//!
//! ```no_run
//! # use std::time::Duration;
//! # use drydock_client::drain::{Drain, Outcome};
//! # async fn f(client: kube::Client) -> Result<(), drydock_client::Error> {
//! match Drain::new("replace-disk", ["node-b"]).run(client, Duration::from_secs(600)).await? {
//!     Outcome::Drained => println!("node-b is empty"),
//!     Outcome::TimedOut(blockers) => println!("still waiting for {blockers:?}"),
//!     _ => println!("somebody has ended the drain"),
//! }
//! # Ok(()) }
//! ```

use std::collections::BTreeSet;
use std::time::Duration;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::PostParams;
use kube::{Api, Client};
use tokio::time::{sleep, timeout};

use crate::error::{Error, call};
use crate::nodemaintenance::{
    Blocker, DRAINED, NodeMaintenance, NodeMaintenanceSpec, NodeSelector, NodeSelectorRequirement,
    NodeSelectorTerm, Stage,
};

/// How often the maintenance is read. Unlike a watch, a read is never behind, and needs no resumption after an outage.
const POLL: Duration = Duration::from_secs(1);

/// How the wait for a drain ended.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Outcome {
    /// The nodes are drained. They stay out of service until the NodeMaintenance is completed or deleted.
    Drained,
    /// The time is up, and the drain goes on. These were its blockers at the last read; there are none if it is only slow.
    TimedOut(Vec<Blocker>),
    /// Somebody has completed or deleted the NodeMaintenance, so the nodes return to service.
    Ended,
}

/// The drain of some nodes by a NodeMaintenance.
#[derive(Debug, Clone)]
pub struct Drain {
    name: String,
    nodes: BTreeSet<String>,
    options: NodeMaintenanceSpec,
}

impl Drain {
    /// A drain of these nodes by the NodeMaintenance `name`.
    #[must_use]
    pub fn new(name: impl Into<String>, nodes: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self {
            name: name.into(),
            nodes: nodes.into_iter().map(Into::into).collect(),
            options: NodeMaintenanceSpec::default(),
        }
    }

    /// Sets the other fields of the maintenance's spec, such as its `reason`. The `node_selector` and the `stage` are ignored.
    #[must_use]
    pub fn with_options(self, options: NodeMaintenanceSpec) -> Self {
        Self { options, ..self }
    }

    /// Creates the NodeMaintenance, and waits for at most `limit`, also through outages of the API. If that maintenance
    /// already drains the same nodes, the call only waits for it, so repeat the call after a timeout or a restart of your program.
    ///
    /// # Errors
    ///
    /// [`Error`], at once if a retry would not help. An outage is an error only if it lasts for the whole time.
    pub async fn run(&self, client: Client, limit: Duration) -> Result<Outcome, Error> {
        if self.nodes.is_empty() {
            return Err(Error::NoNodes);
        }
        let api = Api::all(client);
        let (mut uid, mut at_limit) = (None, Err(Error::Timeout));
        let wait = async {
            loop {
                match Box::pin(self.read(&api, &mut uid)).await {
                    Ok(waiting @ Outcome::TimedOut(_)) => at_limit = Ok(waiting),
                    Err(error) if error.is_transient() => {
                        tracing::warn!(%error, "a call for the NodeMaintenance failed; retrying");
                        if at_limit.is_err() {
                            at_limit = Err(error);
                        }
                    }
                    end => return end,
                }
                sleep(POLL).await;
            }
        };
        let end = timeout(limit, wait).await;
        end.unwrap_or(at_limit)
    }

    /// The outcome if the time were up now. `uid` is that of the maintenance, once it is known to exist.
    async fn read(&self, api: &Api<NodeMaintenance>, uid: &mut Option<String>) -> Result<Outcome, Error> {
        let current = if uid.is_some() {
            match call(api.get(&self.name)).await {
                Err(error) if error.is_not_found() => return Ok(Outcome::Ended),
                current => current?,
            }
        } else {
            let created = self.create(api).await?;
            uid.clone_from(&created.metadata.uid);
            created
        };
        if current.metadata.uid != *uid || !is_draining(&current) {
            return Ok(Outcome::Ended);
        }
        let status = current.status.unwrap_or_default();
        let is_drained = status.conditions.iter().any(|one| {
            one.type_ == DRAINED
                && one.status == "True"
                && one.observed_generation == current.metadata.generation
        });
        let found = usize::try_from(status.selected_nodes.unwrap_or_default()).unwrap_or_default();
        match self.nodes.len() {
            _ if !is_drained => Ok(Outcome::TimedOut(status.blockers)),
            // `Drained` says nothing about a node whose name is misspelled.
            named if found < named => Err(Error::UnknownNodes { named, found }),
            _ => Ok(Outcome::Drained),
        }
    }

    async fn create(&self, api: &Api<NodeMaintenance>) -> Result<NodeMaintenance, Error> {
        let wanted = NodeMaintenance {
            metadata: ObjectMeta {
                name: Some(self.name.clone()),
                ..ObjectMeta::default()
            },
            spec: NodeMaintenanceSpec {
                node_selector: Some(self.selector()),
                stage: Stage::Drain,
                ..self.options.clone()
            },
            status: None,
        };
        let found = match call(api.create(&PostParams::default(), &wanted)).await {
            Err(error) if error.code() == Some(409) => call(api.get(&self.name)).await?,
            created => return created,
        };
        let is_same = is_draining(&found)
            && found.spec.node_selector == wanted.spec.node_selector
            && found.spec.pod_selector == wanted.spec.pod_selector;
        is_same
            .then_some(found)
            .ok_or_else(|| Error::NameInUse(self.name.clone()))
    }

    /// A requirement on a field takes one value, so each node has its own term.
    fn selector(&self) -> NodeSelector {
        let term = |node: &String| NodeSelectorTerm {
            match_expressions: Vec::new(),
            match_fields: vec![NodeSelectorRequirement {
                key: "metadata.name".to_owned(),
                operator: "In".to_owned(),
                values: vec![node.clone()],
            }],
        };
        NodeSelector {
            node_selector_terms: self.nodes.iter().map(term).collect(),
        }
    }
}

fn is_draining(maintenance: &NodeMaintenance) -> bool {
    maintenance.spec.stage == Stage::Drain && maintenance.metadata.deletion_timestamp.is_none()
}
