//! Clients of the API: kubectl, Go, Python, Flux, Argo CD, Helm, Terraform and the examples.

mod ansible;
mod connections;
mod demo;
mod drains;
mod encodings;
mod examples;
mod generated;
mod gitops;
mod health;
mod hook_examples;
mod huge_inputs;
mod informers;
mod kubectl;
mod python;
mod standalone;
mod terraform;
mod velero;
mod versions;
