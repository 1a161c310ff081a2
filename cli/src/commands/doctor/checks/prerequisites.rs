//! For a cluster without Drydock: checks whether Drydock can be installed, and builds the Helm command that installs it.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use drydock_drain::node_drain::is_being_drained;
use drydock_drain::placement::is_node_ready;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::ResourceExt as _;

use super::{Check, Facts, Finding, Fix, Prerequisites, aggregation, chart, minikube, resources, versions};
use crate::terminal::quoted;

/// The annotations that mark a `StorageClass` as the default.
const DEFAULT_CLASS: [&str; 2] = [
    "storageclass.kubernetes.io/is-default-class",
    "storageclass.beta.kubernetes.io/is-default-class",
];
/// Words in the names of provisioners whose volumes stay on one node.
const NODE_LOCAL: [&str; 5] = ["local", "hostpath", "host-path", "no-provisioner", "topolvm"];
/// Words in the names of provisioners of shared file systems. Drydock's server needs a block volume, and refuses to store its
/// data on NFS or SMB.
const SHARED: [&str; 6] = ["nfs", "efs.csi", "file.csi", "filestore", "azure-file", "cephfs"];

/// Checks the prerequisites. Also returns the Helm command that installs Drydock on this cluster.
pub(super) fn check(facts: &Facts, found: &Prerequisites) -> (Vec<Finding>, Fix) {
    let (storage, flags) = storage(facts, found);
    let mut findings = vec![
        versions::host(facts),
        permissions(found),
        aggregation::before_install(facts),
        nodes(facts),
        storage,
    ];
    findings.extend(resources::check(facts, found));
    findings.extend(super::nodes::denied_cordon(facts));
    (findings, chart::install(facts, flags))
}

fn permissions(found: &Prerequisites) -> Finding {
    let check = Check("Permissions");
    match &found.is_administrator {
        Ok(true) => check.ok("You are a cluster administrator."),
        Ok(false) => check.failed(
            "You are not a cluster administrator, so you cannot create Drydock's roles.",
            Fix::advice("Ask an administrator to install Drydock. You can run kubectl drydock check without installing it."),
        ),
        Err(error) => check.unread("Your own permissions", error),
    }
}

fn nodes(facts: &Facts) -> Finding {
    let check = Check("Nodes");
    let all = match &facts.nodes {
        Ok(all) => all,
        Err(error) => return check.unread("Nodes", error),
    };
    let is_linux = |node: &&Node| label(node, "kubernetes.io/os") == Some("linux");
    let linux = || all.iter().filter(is_linux);
    let is_schedulable = |node: &&Node| {
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        is_node_ready(node)
            && !is_being_drained(node)
            && taints.all(|taint| taint.effect == "PreferNoSchedule")
    };
    let architectures: BTreeSet<&str> = linux()
        .filter_map(|node| label(node, "kubernetes.io/arch"))
        .collect();
    let architectures = Vec::from_iter(architectures);
    match linux().filter(is_schedulable).count() {
        // Only a warning, since an autoscaler may add a node.
        0 => check.warning(
            "No node can run Drydock: it needs a Linux node that is ready, is not cordoned and has no taint.",
            Fix::advice("Add or uncordon a node, or set the chart's tolerations."),
        ),
        _ if architectures.len() > 1 => check.warning(
            format!(
                "The nodes have several architectures: {}.",
                architectures.join(", ")
            ),
            Fix::advice(
                "Use images that support all these architectures: a release's images support amd64 and arm64. Or \
                 choose one architecture with the chart's image.architecture.",
            ),
        ),
        count => check.ok(format!("Linux nodes that can run Drydock: {count}.")),
    }
}

const ADD_CLASS: &str = "Add such a StorageClass, or store Drydock's data in an existing etcd: see docs/install/helm.md#requirements.";

/// Checks that drydock-apiserver can get a volume. Also returns the Helm flags that the chosen storage needs.
fn storage(facts: &Facts, found: &Prerequisites) -> (Finding, Vec<String>) {
    let (check, volumes) = (Check("Storage"), &facts.volumes);
    let classes = match &found.classes {
        Ok(classes) => classes,
        Err(error) => return (check.unread("StorageClasses", error), Vec::new()),
    };
    // If volumes or CSI drivers cannot be listed, assume that each class has the free volume or the driver that it needs.
    let has_volume = |class: &str| {
        volumes.as_ref().map_or(true, |all| {
            let mut specs = all.iter().filter_map(|volume| volume.spec.as_ref());
            specs.any(|spec| {
                spec.claim_ref.is_none() && spec.storage_class_name.as_deref().unwrap_or_default() == class
            })
        })
    };
    let lacks_driver = |name: &str| {
        found
            .drivers
            .iter()
            .any(|all| all.iter().all(|one| one.name_any() != name))
    };
    let is_of =
        |class: &StorageClass, words: &[&str]| words.iter().any(|word| class.provisioner.contains(word));
    let why_unusable = |class: &StorageClass| match class.provisioner.as_str() {
        "kubernetes.io/no-provisioner" if !has_volume(&class.name_any()) => {
            Some("has no free PersistentVolume")
        }
        "kubernetes.io/aws-ebs" | "ebs.csi.aws.com" if lacks_driver("ebs.csi.aws.com") => {
            Some("needs the EBS CSI driver, which is not installed")
        }
        _ => is_of(class, &SHARED).then_some("is a shared file system"),
    };
    let default = default_class(classes);
    let usable = |class: &&StorageClass| why_unusable(class).is_none();
    let other = || {
        classes
            .iter()
            .filter(usable)
            .min_by_key(|class| is_of(class, &NODE_LOCAL))
    };
    let Some(class) = default.filter(usable).or_else(other) else {
        if default.is_none() && volumes.is_ok() && has_volume("") {
            return (
                check.ok("A PersistentVolume without a class is free."),
                Vec::new(),
            );
        }
        let reasons = classes
            .iter()
            .filter_map(|class| Some(format!(" {} {}.", class.name_any(), why_unusable(class)?)));
        let message = format!(
            "No StorageClass provides a block volume for the server.{}",
            reasons.collect::<String>()
        );
        let fix = Fix::advice(ADD_CLASS);
        return (check.failed(message, fix), Vec::new());
    };
    let name = class.name_any();
    let named = (Some(class) != default).then(|| format!("--set storage.className={}", quoted(&name)));
    let mut flags = Vec::from_iter(named);
    let finding = if let Some((finding, flag)) = minikube::before_install(facts, &class.provisioner) {
        flags.push(flag);
        finding
    } else if is_of(class, &NODE_LOCAL) {
        check.warning(
            format!("A volume of the StorageClass {name} may be unable to move to another node. The server would then \
                be down whenever its node is down."),
            Fix::advice("Prefer network storage (Helm: storage.className), or see docs/install/high-availability.md."),
        )
    } else {
        check.ok(format!("The server gets a volume of the StorageClass {name}."))
    };
    (finding, flags)
}

/// The class that a PVC gets if it names none. Of several default classes, Kubernetes [chooses] the newest, and breaks a tie by
/// taking the first by name.
///
/// [chooses]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/volume/util/storageclass.go
fn default_class(classes: &[StorageClass]) -> Option<&StorageClass> {
    let is_default = |class: &&StorageClass| {
        DEFAULT_CLASS
            .iter()
            .any(|key| class.annotations().get(*key).is_some_and(|value| value == "true"))
    };
    classes
        .iter()
        .filter(is_default)
        .max_by_key(|class| (class.creation_timestamp(), Reverse(class.name_any())))
}

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.labels().get(key).map(String::as_str)
}
