//! How to recognize the stand-in, which answers for Drydock's API while no server does.

use serde_json::Value;

/// The Service that the `APIService`s name during an outage.
pub const SERVICE: &str = "drydock-stand-in";
/// The Service that the `APIService`s name while drydock-apiserver is up.
pub const SERVER_SERVICE: &str = "drydock-apiserver";
/// The only verb in the stand-in's discovery.
///
/// The namespace controller and the garbage collector skip resources without `delete`. Without `deletecollection`, a namespace
/// controller that starts during the outage would skip them until its next restart.
pub const VERB: &str = "deletecollection";
/// The reason in `details.causes` of its response to every request for an object.
pub const CAUSE: &str = "DrydockStandIn";
/// The message of that response. It is all that the stand-in of release 0.2 can be recognized by.
pub const MESSAGE: &str = "Drydock's server is unavailable, and a stand-in answers so that namespaces can be deleted. \
    Find the cause: kubectl drydock doctor";

/// The Service of the servers, given the one that an `APIService` names.
#[must_use]
pub fn server_service(registered: &str) -> &str {
    if registered == SERVICE {
        SERVER_SERVICE
    } else {
        registered
    }
}

/// Whether the discovery document of a version is the stand-in's.
#[must_use]
pub fn has_answered(discovery: &Value) -> bool {
    let verbs = discovery.pointer("/resources/0/verbs").and_then(Value::as_array);
    verbs.is_some_and(|verbs| *verbs == [VERB])
}
