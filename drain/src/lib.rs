//! The rules of a drain as pure functions. The controller and the kubectl plugin share them, so the plugin predicts what the
//! controller does. The predictions themselves are in `drydock_analysis`.
//!
//! # Pods and workloads
//!
//! - [`pods`], [`pod_fields`], [`role`]: the classes of pods that a drain treats differently, their fields, and whether a pod is a
//!   replica of a service or runs to completion.
//! - `owner`, [`operators`]: the kinds that own ReplicaSets, and operators that manage a pod.
//! - [`services`]: which Services are down without a ready endpoint.
//! - [`budgets`]: what a PDB allows, and whether the eviction API would reject a pod.
//! - [`busy`], [`work`], [`wait_hooks`]: pods that ask to finish their work before they are evicted.
//! - [`empty_dirs`]: which emptyDir volumes a drain may destroy.
//! - [`local_data`]: guesses, for warnings, at data on the node that an eviction would lose.
//! - [`groups`]: pods of a `PodGroup` that must be evicted together.
//! - [`placement`], [`anti_affinity`]: whether a pod can run on another node.
//! - [`own_pods`]: whether a drain may evict one of Drydock's own pods.
//!
//! # EvictionRequests
//!
//! - [`interceptors`]: the order of a pod's interceptors.
//! - [`hooks`]: the rules of EvictionHooks, such as their concurrency limits and the addresses that they may call.
//! - [`leaves_last`]: when a workload's last ready pod is evicted after the other pods on its node.
//! - [`temporary_requests`], [`request_labels`]: the EvictionRequests that Drydock writes on behalf of other programs, and the
//!   labels of an EvictionRequest.
//! - [`preemption`], [`taints`]: requests for preempted pods, and for pods on a node with a `NoExecute` taint.
//! - [`returned_pods`]: evicted pods that a restore of etcd brings back.
//!
//! # Surges, which start a replacement before the eviction
//!
//! - [`surge`]: which pods are surged, for how long, and the patches that do and undo a surge.
//! - [`karpenter`], [`scale_up_delay`]: pod annotations that keep node autoscalers from counting a surged pod twice.
//! - [`node_criteria`]: which nodes are equivalent for a pod's scheduling rules.
//! - [`balance`]: deletion costs that keep a workload spread out when it scales down.
//!
//! # Drains by other programs
//!
//! - [`node_drain`]: who drains a node, and the deadlines that follow.
//! - [`webhooks`]: the controller's webhooks, and the secret in their paths.
//! - [`time_limit`]: how a drain's time limit is divided among surges, hooks and grace periods.
//! - [`cordoned_label`]: the label that keeps Drydock's controllers off a node that another program drains.
//!
//! # NodeMaintenances and NodeRollouts
//!
//! - [`plan`]: what a maintenance does with each pod, and in which order.
//! - [`node_record`], [`nodes`], [`scale_down`]: Drydock's annotations and labels on a Node, including those that prevent its
//!   removal.
//! - [`node_conditions`], [`load_balancers`]: the conditions that maintenances set on a node, and its exclusion from load balancers.
//! - [`node_release`]: the patch that takes a node back from its maintenances.
//! - [`scheduling_gate`]: the scheduling gate that keeps DaemonSet pods off a drained node.
//! - [`maintenance_nodes`]: which nodes a NodeMaintenance selects.
//! - [`returned_nodes`]: nodes in service that show that a NodeMaintenance was restored from a snapshot.
//! - [`rollout`]: a NodeRollout's nodes, their order, and the checks that must pass before the next node starts.
//! - [`agent`], [`reboots`]: the static pods that the node agent stops, and what it reports about reboots.
//!
//! # Reports and diagnoses
//!
//! - [`history`]: the record of what drains did to workloads, for the command `report`.
//! - [`hints`]: advice for when Drydock itself blocks a drain.
//! - [`self_test`], [`stand_in`]: the self-test of our eviction webhook, and recognizing the stand-in that answers for
//!   drydock-apiserver while it is down.
//!
//! # Helpers
//!
//! - [`phrases`]: the words that Drydock reads back from its own messages, such as how an interceptor ended.
//! - [`names`], [`plain_names`], [`times`], [`shell`]: names, times and shell commands in messages.

pub mod agent;
pub mod anti_affinity;
pub mod balance;
pub mod budgets;
pub mod busy;
pub mod cordoned_label;
pub mod empty_dirs;
pub mod groups;
pub mod hints;
pub mod history;
pub mod hooks;
pub mod interceptors;
pub mod karpenter;
pub mod leaves_last;
pub mod load_balancers;
pub mod local_data;
pub mod maintenance_nodes;
pub mod names;
pub mod node_conditions;
pub mod node_criteria;
pub mod node_drain;
pub mod node_record;
pub mod node_release;
pub mod nodes;
pub mod operators;
pub mod own_pods;
mod owner;
pub mod phrases;
pub mod placement;
pub mod plain_names;
pub mod plan;
pub mod pod_fields;
pub mod pods;
pub mod preemption;
pub mod reboots;
pub mod request_labels;
pub mod returned_nodes;
pub mod returned_pods;
pub mod role;
pub mod rollout;
pub mod scale_down;
pub mod scale_up_delay;
pub mod scheduling_gate;
pub mod self_test;
pub mod services;
pub mod shell;
pub mod stand_in;
pub mod surge;
pub mod taints;
pub mod temporary_requests;
pub mod time_limit;
pub mod times;
pub mod wait_hooks;
pub mod webhooks;
pub mod work;
