//! A service account's creates, by client and by kube-apiserver's authorizers, between a CRD and their limit.
//!
//! The limit is the server that does nothing, behind kube-apiserver: no aggregated server can be faster.

use std::time::Duration;

use anyhow::Result;
use drydock_tests::calls::Caller;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ControlPlane, WebhookPosition};
use drydock_tests::load::{Bound, Goal, Report, Unit};
use serde_json::json;

use super::client_go::Program;
use super::rows::{Bench, CLIENTS};
use super::subject::{NOTHING_GROUP, Subject};
use super::user::{REVIEWS_EXPIRE, service_account};

/// The authorizers, and the namespaces for prepared bytes and for client-go.
const SETTINGS: [(WebhookPosition, &str, [&str; 2]); 2] = [
    (
        WebhookPosition::Absent,
        "RBAC alone",
        ["bench-rbac", "bench-rbac-go"],
    ),
    (
        WebhookPosition::Last,
        "a webhook authorizer",
        ["bench-webhook", "bench-webhook-go"],
    ),
];

impl Bench<'_> {
    pub(crate) async fn user_creates(&self, report: &mut Report) -> Result<()> {
        let plane = self.drydock.control_plane();
        let token = service_account(plane).await?;
        let program = Program::build(plane, &token).await?;
        let as_user = |admin: &Subject| admin.with_token(plane, token.trim());
        let ours = as_user(&self.proxied)?;
        let crd = as_user(&Subject::custom_resource(plane)?)?;
        let limit = as_user(&Subject::proxied_nothing(plane)?)?;
        register(plane, self.nothing.client.address().port()).await?;
        for (position, authorizers, [namespace, go_namespace]) in SETTINGS {
            self.authorizer.move_to(position, plane).await?;
            // Meanwhile kube-apiserver gives service accounts their seats, which would otherwise slow whichever comes first.
            let warm_up = Bound {
                requests: u64::MAX,
                time: REVIEWS_EXPIRE,
            };
            self.cost(&limit, CLIENTS, warm_up, limit.create(namespace, 0))
                .await?;
            let (mut prepared, mut go) = (Vec::new(), Vec::new());
            for subject in [&ours, &crd, &limit] {
                let meter = self.meter()?;
                let rate = self.for_each(subject, subject.create(namespace, 0)).await?;
                prepared.push((rate, meter.per_request(None)?));
            }
            for subject in [&ours, &crd, &limit] {
                go.push(self.run_go(&program, subject, "create", go_namespace).await?);
            }
            add_row(report, &format!("prepared bytes, {authorizers}"), 2.5, &prepared);
            add_row(report, &format!("client-go, {authorizers}"), 2.0, &go);
        }
        let api_service = format!("v1.{NOTHING_GROUP}");
        plane.admin().ok(&["delete", "apiservice", &api_service]).await?;
        self.authorizer.move_to(WebhookPosition::Absent, plane).await
    }
}

/// `rates` has each rate with its CPU time: ours, the CRD's and the limit.
fn add_row(report: &mut Report, setting: &str, goal: f64, rates: &[(f64, String)]) {
    if let [(ours, our_cost), (crd, crd_cost), (limit, _)] = rates {
        report.row(
            &format!("creates, {setting}: times the CRD"),
            Goal::AtLeast(goal, Unit::Ratio),
            ours / crd,
            &[
                format!("ours {ours:.1}/s{our_cost}"),
                format!("CRD {crd:.1}/s{crd_cost}"),
                format!("limit {limit:.1}/s, {:.1} times the CRD", limit / crd),
            ],
        );
    }
}

/// Registers the server that does nothing, and waits until kube-apiserver forwards to it.
async fn register(plane: &ControlPlane, port: u16) -> Result<()> {
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": [
        {
            "apiVersion": "v1", "kind": "Service", "metadata": { "name": "nothing", "namespace": "default" },
            "spec": { "type": "ExternalName", "externalName": "localhost" },
        },
        {
            "apiVersion": "apiregistration.k8s.io/v1", "kind": "APIService",
            "metadata": { "name": format!("v1.{NOTHING_GROUP}") },
            "spec": {
                "group": NOTHING_GROUP, "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1,
                "service": { "name": "nothing", "namespace": "default", "port": port }, "insecureSkipTLSVerify": true,
            },
        },
    ] });
    plane.admin().apply(&list.to_string()).await?;
    let nothing = Subject::proxied_nothing(plane)?;
    let path = nothing.collection("default");
    let admin = Caller::new(nothing.client);
    eventually(
        "the server that does nothing to be available",
        Duration::from_mins(1),
        async || admin.post(&path, &json!({})).await?.expect(201).map(|_| Some(())),
    )
    .await
}
