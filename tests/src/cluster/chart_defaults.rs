//! What the chart installs by default, for the controller on this machine: its flags, webhooks, roles and policies.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::binaries::repository;
use super::drydock::{DIRECT_KUBECONFIG, Drydock};
use super::webhooks::{expose_controller, render, template};
use crate::calls::Caller;
use crate::clients::eventually;

/// The starts of the flags that name a port or a file of the pod.
const FLAGS_OF_POD: [&str; 4] = [
    "--bind-address=",
    "--secure-port=",
    "--tls-",
    "--apiserver-kubeconfig=",
];
const PROBE: &str = "drydock-doctor-probe";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io/v1";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// The kinds that are installed, each with its API and its resource.
const KINDS: [(&str, &str, &str); 6] = [
    ("ClusterRole", RBAC, "clusterroles"),
    ("ClusterRoleBinding", RBAC, "clusterrolebindings"),
    (
        "MutatingWebhookConfiguration",
        ADMISSION,
        "mutatingwebhookconfigurations",
    ),
    (
        "ValidatingWebhookConfiguration",
        ADMISSION,
        "validatingwebhookconfigurations",
    ),
    (
        "ValidatingAdmissionPolicy",
        ADMISSION,
        "validatingadmissionpolicies",
    ),
    (
        "ValidatingAdmissionPolicyBinding",
        ADMISSION,
        "validatingadmissionpolicybindings",
    ),
];

/// An installation with the chart's defaults. It starts no controller.
pub struct ChartDefaults {
    flags: Vec<String>,
    admin: Caller,
    /// The paths of the objects that the cluster did not have before.
    created: Vec<String>,
}

impl ChartDefaults {
    /// Creates the objects that the cluster lacks. `values` are further values of the chart, each `KEY=VALUE` or a file such as
    /// `drainers/ansible.yaml`, and `adapt` may change each webhook.
    ///
    /// # Errors
    /// The chart does not render, or an object is rejected.
    pub async fn install(drydock: &Drydock<'_>, values: &[&str], adapt: impl Fn(&mut Value)) -> Result<Self> {
        let objects = render(drydock, &arguments(values)).await?;
        expose_controller(drydock).await?;
        let plane = drydock.control_plane();
        let mut this = Self {
            flags: controller_flags(&objects).context("the flags of the controller")?,
            admin: Caller::new(plane.raw_client(Some(&plane.pki().admin))?),
            created: Vec::new(),
        };
        let direct = plane.folder().path().join(DIRECT_KUBECONFIG);
        this.flags
            .push(format!("--apiserver-kubeconfig={}", direct.display()));
        for mut object in objects {
            let webhooks = object.get_mut("webhooks").and_then(Value::as_array_mut);
            let is_webhook = webhooks.map(|all| all.iter_mut().for_each(&adapt)).is_some();
            // Other tests leave a configuration of the chart's name behind, for namespaces of their own. It has the same path.
            if !this.create(&object).await?
                && is_webhook
                && let Some(Value::String(name)) = object.pointer_mut("/metadata/name")
            {
                name.push_str("-defaults");
                this.create(&object).await?;
            }
        }
        Ok(this)
    }

    /// For a controller without a cluster: its `flags`, its `replicas`, and the `webhook` of the bridge.
    ///
    /// # Errors
    /// The chart does not render, or lacks one of these.
    pub async fn describe(values: &[&str]) -> Result<Value> {
        let objects = template(&arguments(values)).await?;
        let part = |kind, name, pointer| {
            let part = find(&objects, kind, name).and_then(|object| object.pointer(pointer));
            part.with_context(|| format!("{pointer} of {name}"))
        };
        Ok(json!({
            "flags": controller_flags(&objects).context("the flags of the controller")?,
            "replicas": part("Deployment", "drydock-controller", "/spec/replicas")?,
            "webhook": part("ValidatingWebhookConfiguration", "drydock-eviction-bridge", "/webhooks/0")?,
        }))
    }

    /// Returns whether the object is new.
    async fn create(&mut self, object: &Value) -> Result<bool> {
        let Some((_, api, resource)) = KINDS.iter().find(|(kind, ..)| text(object, "/kind") == *kind) else {
            return Ok(false);
        };
        let collection = format!("{api}/{resource}");
        let response = self.admin.post(&collection, object).await?;
        ensure!([201, 409].contains(&response.status), "{}", response.text());
        if response.status == 201 {
            self.created
                .push(format!("{collection}/{}", text(object, "/metadata/name")));
        }
        Ok(response.status == 201)
    }

    /// The flags with which to start the controller.
    pub fn flags(&self) -> Vec<&str> {
        self.flags.iter().map(String::as_str).collect()
    }

    /// Waits until kube-apiserver calls the bridge, which rejects the eviction of the pod that `doctor` probes with.
    ///
    /// # Errors
    /// That does not happen in time.
    pub async fn await_bridge(&self) -> Result<()> {
        let path = format!("/api/v1/namespaces/default/pods/{PROBE}/eviction?dryRun=All");
        let eviction = json!({"metadata": {"name": PROBE}});
        eventually(
            "the bridge to review evictions",
            Duration::from_mins(2),
            async || {
                let response = self.admin.post(&path, &eviction).await?.text();
                ensure!(response.contains("eviction bridge"), "{response}");
                Ok(Some(()))
            },
        )
        .await
    }

    /// Deletes the objects that it has created.
    ///
    /// # Errors
    /// A deletion fails.
    pub async fn remove(self) -> Result<()> {
        for path in &self.created {
            self.admin.delete(path).await?.expect(200)?;
        }
        Ok(())
    }
}

fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

fn arguments(values: &[&str]) -> Vec<String> {
    let chart = repository().join("deploy/chart");
    let arguments = values.iter().map(|value| {
        if value.contains('=') {
            format!("--set={value}")
        } else {
            format!("--values={}", chart.join(value).display())
        }
    });
    arguments.collect()
}

fn find<'a>(objects: &'a [Value], kind: &str, name: &str) -> Option<&'a Value> {
    let mut objects = objects.iter();
    objects.find(|one| (text(one, "/kind"), text(one, "/metadata/name")) == (kind, name))
}

fn controller_flags(objects: &[Value]) -> Option<Vec<String>> {
    let flags = find(objects, "Deployment", "drydock-controller")?
        .pointer("/spec/template/spec/containers/0/args")?
        .as_array()?;
    let flags = flags.iter().filter_map(Value::as_str);
    let shared = flags.filter(|flag| !FLAGS_OF_POD.iter().any(|start| flag.starts_with(start)));
    Some(shared.map(str::to_owned).collect())
}
