//! The Helm commands that `doctor` prints, with the values files for the cluster's platform.

use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use super::versions::{self, PLUGIN};
use super::{Facts, Fix};
use crate::terminal::quoted;

/// The fix with the `helm install` command for this cluster, with `flags` added.
pub(super) fn install(facts: &Facts, flags: Vec<String>) -> Fix {
    let mut words = vec![helm(facts, "install drydock", "--create-namespace")];
    words.extend(flags);
    let how = if facts.release_url.is_some() {
        "install Drydock"
    } else {
        words.push("--set image.registry=registry.example.com/drydock".to_owned());
        "install Drydock: push the images to a registry, put the registry's name into this command, and run it in \
         Drydock's source directory"
    };
    Fix::new(
        &format!(
            "If Drydock runs elsewhere, choose that cluster with --context, or that namespace with -n. Otherwise \
            {how}:"
        ),
        words.join(" "),
    )
}

/// The fix that turns on the bridge (Drydock's eviction webhook), by upgrading the Helm release.
pub(super) fn turn_bridge_on(facts: &Facts, release: &str) -> Fix {
    let text = match facts.release_url {
        None => "To turn the bridge on, run this in Drydock's source directory:",
        Some(_) if versions::tags(facts) == [PLUGIN] => "To turn the bridge on, run:",
        // Print no command: the installed version may differ from this plugin's, so this plugin's chart would also upgrade or
        // downgrade Drydock.
        Some(_) => {
            return Fix::advice(
                "To turn the bridge on, run helm upgrade with the chart that you installed, your platform's \
                 file, and --set bridge.mode=drains.",
            );
        }
    };
    let verb = format!("upgrade {}", quoted(release));
    let upgrade = helm(facts, &verb, "--reset-then-reuse-values");
    Fix::new(text, format!("{upgrade} --set bridge.mode=drains"))
}

/// Builds a Helm command. The file names of a published release must match those that `deploy/release/pack.sh` produces.
fn helm(facts: &Facts, verb: &str, flag: &str) -> String {
    let chart = match facts.release_url {
        Some(url) => format!("{url}/drydock-{PLUGIN}.tgz"),
        None => "deploy/chart".to_owned(),
    };
    let namespace = quoted(&facts.namespace);
    let mut words = vec![format!("helm {verb} {chart} -n {namespace} {flag} --wait")];
    words.extend(files(facts).iter().map(|file| match facts.release_url {
        Some(url) => format!("-f {url}/{}.yaml", file.replace('/', "-")),
        None => format!("-f {chart}/{file}.yaml"),
    }));
    words.join(" ")
}

/// The chart's values files for this platform and for the program that upgrades its nodes. The chart's defaults already cover the
/// upgrades of EKS, GKE and AKS.
fn files(facts: &Facts) -> Vec<&'static str> {
    let version = facts.host_version.as_deref().unwrap_or_default();
    let any_node = |is: &dyn Fn(&Node) -> bool| facts.nodes.iter().flatten().any(is);
    let has_label = |key: &str| any_node(&|node| node.labels().contains_key(key));
    // `doctor` lists DaemonSets only if Drydock is not installed, so a Helm upgrade never selects `eks-overlay`. That is
    // harmless: the upgrade reuses the installed values, and those of `eks-overlay` include those of `eks`.
    let runs = |name: &str| {
        facts
            .prerequisites
            .iter()
            .flat_map(|found| found.daemon_sets.iter().flatten())
            .any(|one| one.name_any() == name)
    };
    let mut files = Vec::new();
    if version.contains("-eks-") {
        let is_overlay = !runs("aws-node") && (runs("calico-node") || runs("cilium"));
        files.push(if is_overlay {
            "platforms/eks-overlay"
        } else {
            "platforms/eks"
        });
    } else if version.contains("-gke.") {
        let is_public = any_node(&|node| {
            let mut addresses = node
                .status
                .iter()
                .flat_map(|status| status.addresses.iter().flatten());
            addresses.any(|address| address.type_ == "ExternalIP")
        });
        files.push(if is_public {
            "platforms/gke"
        } else {
            "platforms/gke-private"
        });
        files.extend(
            any_node(&|node| node.name_any().starts_with("gk3-")).then_some("platforms/gke-autopilot"),
        );
    } else if has_label("kubernetes.azure.com/cluster") {
        files.push("platforms/aks");
    }
    let is_talos = |node: &Node| {
        let mut systems = node.status.iter().flat_map(|status| &status.node_info);
        systems.any(|system| system.os_image.starts_with("Talos"))
    };
    files.extend(has_label("kops.k8s.io/instancegroup").then_some("drainers/kops"));
    files.extend(any_node(&is_talos).then_some("drainers/talos"));
    files
}
