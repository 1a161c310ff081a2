//! How to recognize the *stand-in*: a minimal server that answers for Drydock's API while drydock-apiserver is down, so that
//! namespaces can still be deleted.

use serde_json::Value;

/// The Service that the `APIService`s name during an outage.
pub const SERVICE: &str = "drydock-stand-in";
/// The Service that the `APIService`s name while drydock-apiserver is up.
pub const SERVER_SERVICE: &str = "drydock-apiserver";
/// The only verb in the stand-in's discovery.
///
/// `delete` is left out, so that the namespace controller and the garbage collector skip Drydock's resources. `deletecollection`
/// is listed because a namespace controller caches at its start which resources lack that verb. Without the verb, a controller
/// that starts during the outage would keep skipping Drydock's resources after the outage. See `initOpCache` in
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/controller/namespace/deletion/namespaced_resources_deleter.go>.
pub const VERB: &str = "deletecollection";
/// The reason in `details.causes` of the error with which the stand-in answers requests for objects.
pub const CAUSE: &str = "DrydockStandIn";
/// The message of the stand-in's error.
pub const MESSAGE: &str = "Drydock's server is unavailable, and a stand-in answers so that namespaces can be deleted. \
    Find the cause: kubectl drydock doctor";

/// The name of drydock-apiserver's Service, given the Service that an `APIService` names, which may be the stand-in's.
pub fn server_service(registered: &str) -> &str {
    if registered == SERVICE {
        SERVER_SERVICE
    } else {
        registered
    }
}

/// Whether the discovery document of a version is the stand-in's.
pub fn has_answered(discovery: &Value) -> bool {
    let verbs = discovery.pointer("/resources/0/verbs").and_then(Value::as_array);
    verbs.is_some_and(|verbs| *verbs == [VERB])
}
