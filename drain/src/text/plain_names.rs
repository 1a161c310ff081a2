//! Plain words that replace the API names of built-in interceptors and requesters in messages. The plugin's `-o json` output and
//! `kubectl drydock interceptors` keep the API names.

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{
    DAEMON_SET_INTERCEPTOR, DEPLOYMENT_INTERCEPTOR, EVICTION_BRIDGE_REQUESTER, HPA_INTERCEPTOR,
    IMPERATIVE_EVICTION, NODE_MAINTENANCE_REQUESTER, REPLICA_SET_INTERCEPTOR, STATEFUL_SET_INTERCEPTOR,
};

/// What a pod waits for while this interceptor is active. `None` for an EvictionHook, and for any other interceptor that is not
/// built into Drydock's controller.
pub fn built_in(name: &str) -> Option<&'static str> {
    Some(match name {
        DEPLOYMENT_INTERCEPTOR => "replacement",
        HPA_INTERCEPTOR => "HPA scale-up",
        REPLICA_SET_INTERCEPTOR => "scale-down order",
        STATEFUL_SET_INTERCEPTOR => "StatefulSet order",
        DAEMON_SET_INTERCEPTOR => "DaemonSet eviction",
        IMPERATIVE_EVICTION => "eviction",
        _ => return None,
    })
}

/// A readable name for any interceptor. Another program's interceptor keeps its name.
pub fn interceptor(name: &str) -> String {
    match hook_name(name) {
        Some(hook) => format!("hook {hook}"),
        None => built_in(name).unwrap_or(name).to_owned(),
    }
}

/// A readable name for the requester of NodeMaintenances or of our eviction webhook. Any other requester keeps its name.
pub fn requester(name: &str) -> &str {
    match name {
        NODE_MAINTENANCE_REQUESTER => "maintenance",
        EVICTION_BRIDGE_REQUESTER => "another program",
        _ => name,
    }
}
