//! The names of Drydock's components, and accessors for their pods: their image, flags and start time.

use drydock_drain::pods::pod_fields::label;
use drydock_machinery::selector::Selector;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};

/// The namespace in which the manifests install Drydock.
pub const DEFAULT_NAMESPACE: &str = "drydock-system";
/// The name of the bridge's webhook configuration.
pub const WEBHOOK: &str = "drydock-eviction-bridge";
pub const SERVER: &str = "drydock-apiserver";
/// The label that names an application, such as a component of Drydock.
pub const NAME_LABEL: &str = "app.kubernetes.io/name";

/// The value of [`NAME_LABEL`].
pub fn component(pod: &Pod) -> Option<&str> {
    label(pod, NAME_LABEL)
}

/// The container with the component's name, or else the first container. The name is tried first, because an injected sidecar may
/// come before the main container.
pub fn main_container(pod: &Pod) -> Option<&Container> {
    let all = &pod.spec.as_ref()?.containers;
    all.iter()
        .find(|one| Some(one.name.as_str()) == component(pod))
        .or(all.first())
}

/// The image of the main container.
pub fn image(pod: &Pod) -> Option<&str> {
    main_container(pod)?.image.as_deref()
}

/// When the main container started, if it is running.
pub fn started(pod: &Pod) -> Option<Timestamp> {
    let (name, all) = (
        &main_container(pod)?.name,
        pod.status.as_ref()?.container_statuses.as_ref()?,
    );
    let state = all.iter().find(|one| one.name == *name)?.state.as_ref()?;
    Some(state.running.as_ref()?.started_at.as_ref()?.0)
}

/// The value of a flag of the main container, or `"true"` if the flag has no value. If the flag is repeated, the last occurrence
/// counts. The controller does the same for a flag with a single value, so that the chart's `extraArgs` can override it.
pub fn flag<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let container = main_container(pod)?;
    let words = container.command.iter().chain(&container.args).flatten();
    let mut next = "true";
    for word in words.rev() {
        let (key, value) = word.split_once('=').unwrap_or((word.as_str(), next));
        if key == name {
            return Some(value);
        }
        next = if word.starts_with('-') {
            "true"
        } else {
            word.as_str()
        };
    }
    None
}

/// The label that Kubernetes sets on every namespace. Its value is the namespace's name. See
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/registry/core/namespace/strategy.go>.
pub const NAMESPACE_LABEL: &str = "kubernetes.io/metadata.name";

/// Whether a selector of namespaces uses only the name label, so that it can be evaluated without reading a namespace.
pub fn is_by_name(selector: &Selector) -> bool {
    let mut requirements = selector.requirements().iter();
    requirements.all(|one| one.key() == NAMESPACE_LABEL)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_last_of_repeated_flags_counts() {
        for (args, expected) in [
            ("--a --b", Some("true")),
            ("--b x --a", Some("true")),
            ("--a x --b y", Some("x")),
            ("--a --b --a=false", Some("false")),
            ("--a=x --a y=z", Some("y=z")),
            ("--ab=x", None),
        ] {
            let words: Vec<_> = args.split(' ').collect();
            let pod: Pod =
                from_value(json!({"spec": {"containers": [{"name": "c", "args": words}]}})).unwrap();
            assert_eq!(flag(&pod, "--a"), expected, "{args}");
        }
    }
}
