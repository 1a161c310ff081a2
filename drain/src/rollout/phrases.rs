//! Parts of the controller's messages by which the plugin tells the causes of one reason apart. Releases of both
//! programs can differ, so these do not change.

/// `OwnStore`: another member of Drydock's etcd is down. Otherwise the node has the only copy of the store.
pub const LOSES_QUORUM: &str = "store would lose its quorum";
/// `JobTemplate`: Pod Security would reject the Job's pod.
pub const REJECTS_POD: &str = "rejects the pod";
/// `JobTemplate`: the Job exists, and cannot create its pod.
pub const HAS_NO_POD: &str = "has no pod";
