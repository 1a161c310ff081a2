//! The Leases of the controller. Their renewals are most of all calls, and cost far less here than in the server.

use std::collections::BTreeMap;

use http::Method;
use serde_json::{Value, json};

use crate::fixture::name;
use crate::scenes::history::revision;

pub(crate) const LEADER: &str = "drydock-controller";

pub(crate) struct Leases(BTreeMap<String, Value>);

impl Default for Leases {
    /// The leader's Lease is free, so that no story begins with the wait of a new installation.
    fn default() -> Self {
        let free = json!({"metadata": {"name": LEADER, "uid": LEADER, "resourceVersion": "1"}});
        Self([(LEADER.to_owned(), free)].into())
    }
}

impl Leases {
    /// The identity of the process that holds the leader's Lease.
    pub(crate) fn leader(&self) -> Option<&str> {
        self.0.get(LEADER)?["spec"]["holderIdentity"]
            .as_str()
            .filter(|holder| !holder.is_empty())
    }

    /// The Lease, or the code and the reason of an error.
    pub(crate) fn call(
        &mut self,
        method: &Method,
        named: &str,
        mut lease: Value,
    ) -> Result<&Value, (u16, &'static str)> {
        if method == Method::GET {
            return self.0.get(named).ok_or((404, "NotFound"));
        }
        let stored = self.0.entry(name(&lease).to_owned()).or_default();
        if revision(&lease) != revision(stored) {
            return Err((
                409,
                if method == Method::POST {
                    "AlreadyExists"
                } else {
                    "Conflict"
                },
            ));
        }
        lease["metadata"]["resourceVersion"] = json!((revision(stored) + 1).to_string());
        lease["metadata"]["uid"] = lease["metadata"]["name"].clone();
        *stored = lease;
        Ok(stored)
    }
}
