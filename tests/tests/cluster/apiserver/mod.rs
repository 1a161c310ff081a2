//! The API server behind a real kube-apiserver, and compared with it.

mod abuse;
mod admission;
mod audit;
mod authorizer;
mod conformance;
mod durability;
mod encryption;
mod etcd;
mod flow_schema;
mod hooks;
mod host_controllers;
mod host_outage;
mod oracle;
mod policies;
mod rbac;
mod security;
mod versions;
mod watchers;
