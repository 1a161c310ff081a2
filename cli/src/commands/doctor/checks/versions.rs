//! Whether Kubernetes is new enough, and whether the parts of Drydock are of one release.

use std::collections::BTreeSet;

use drydock_analysis::installation::components;
use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_drain::pods::pod_fields;

use super::{Check, Facts, Finding, Fix, INSTALLER, SERVER};

const CHECK: Check = Check("Versions");
pub(super) const PLUGIN: &str = env!("CARGO_PKG_VERSION");

pub(super) fn check(facts: &Facts) -> [Finding; 2] {
    [host(facts), releases(facts)]
}

pub(super) fn host(facts: &Facts) -> Finding {
    match &facts.host_version {
        _ if facts.is_standalone() => CHECK.skipped("Standalone mode runs without Kubernetes."),
        Err(error) => CHECK.unread("Kubernetes", error),
        Ok(version) => match major_and_minor(version) {
            None => CHECK.unread("Kubernetes", &format!("{version:?} is not a version")),
            Some(found) if found < (1, 32) => CHECK.failed(
                format!("Kubernetes {version} is too old."),
                Fix::advice("Upgrade the cluster to 1.32 or later."),
            ),
            Some(_) => CHECK.ok(format!("Kubernetes {version} is supported.")),
        },
    }
}

/// The distinct image tags of the server, controller and installer pods that have not terminated.
pub(super) fn tags(facts: &Facts) -> Vec<&str> {
    let all = facts
        .pods
        .iter()
        .flatten()
        .filter(|pod| !pod_fields::is_terminal(pod));
    let ours = all.filter(|pod| matches!(components::component(pod), Some(SERVER | CONTROLLER | INSTALLER)));
    let tags: BTreeSet<&str> = ours.filter_map(|pod| tag(components::image(pod)?)).collect();
    Vec::from_iter(tags)
}

fn releases(facts: &Facts) -> Finding {
    if let Err(error) = &facts.pods {
        return CHECK.unread("Drydock", error);
    }
    match tags(facts).as_slice() {
        [tag] if major_and_minor(tag) == major_and_minor(PLUGIN) => CHECK.ok(format!(
            "Drydock's version is {tag}, and the plugin's version is {PLUGIN}."
        )),
        [tag] if major_and_minor(tag).is_some() => CHECK.warning(
            format!("Drydock's version is {tag}, and the plugin's version is {PLUGIN}."),
            Fix::advice(&format!("Install the plugin of release {tag}.")),
        ),
        [] | [_] => CHECK.skipped("No image tag names Drydock's version."),
        tags => CHECK.warning(
            format!("The pods run different versions: {}.", tags.join(", ")),
            facts.kubectl(
                "Finish the upgrade, so that all components use the same image tag:",
                "get deployments,statefulsets -o wide",
            ),
        ),
    }
}

fn tag(image: &str) -> Option<&str> {
    Some(image.split('@').next()?.rsplit('/').next()?.split_once(':')?.1)
}

fn major_and_minor(version: &str) -> Option<(u32, u32)> {
    let mut numbers = version
        .trim_start_matches('v')
        .split('.')
        .map_while(|part| part.parse().ok());
    numbers.next().zip(numbers.next())
}
