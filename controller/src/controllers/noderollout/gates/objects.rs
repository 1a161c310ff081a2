//! Lists the Kubernetes objects that a rollout's gate (one of its health checks) examines.

use drydock_client::noderollout::GateObjects;
pub(super) use drydock_drain::rollout::objects::check;
use drydock_drain::rollout::objects::{describe, items, path, query};
use http::{HeaderMap, StatusCode};
use kube::Client;
use serde_json::Value;

use super::fetch::{Error, get};

/// Lists the objects with a consistent read.
pub(super) async fn list(host: &Client, target: &GateObjects) -> Result<Vec<Value>, Error> {
    let query = query(target).map_err(Error::Invalid)?;
    let path = path(target).map_err(Error::Invalid)?;
    let list = match get(host, &path, &query, &HeaderMap::new()).await {
        Err(Error::Rejected(StatusCode::FORBIDDEN, _)) => {
            return Err(Error::Invalid(format!(
                "the controller may not list {}. Add a rule to the chart value rollouts.gateRules",
                describe(target)
            )));
        }
        Err(Error::Rejected(StatusCode::NOT_FOUND, _)) => {
            let (version, resource) = (&target.api_version, &target.resource);
            let scope = if target.namespace.is_empty() {
                ""
            } else {
                "namespaced "
            };
            return Err(Error::Invalid(format!(
                "{version} has no {scope}resource {resource}"
            )));
        }
        list => list?,
    };
    items(list).map_err(Error::Invalid)
}
