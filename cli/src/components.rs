//! Reads the pods of Drydock's components.

use drydock_drain::pod_fields::label;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};

/// The label that names an application, such as a component of Drydock.
pub(crate) const NAME_LABEL: &str = "app.kubernetes.io/name";

/// The value of [`NAME_LABEL`].
pub(crate) fn component(pod: &Pod) -> Option<&str> {
    label(pod, NAME_LABEL)
}

/// The container that is named as the component is, or else the first: a sidecar may be injected before it.
pub(crate) fn main_container(pod: &Pod) -> Option<&Container> {
    let all = &pod.spec.as_ref()?.containers;
    all.iter()
        .find(|one| Some(one.name.as_str()) == component(pod))
        .or(all.first())
}

/// The image of the main container.
pub(crate) fn image(pod: &Pod) -> Option<&str> {
    main_container(pod)?.image.as_deref()
}

/// Since when the main container runs.
pub(crate) fn started(pod: &Pod) -> Option<Timestamp> {
    let (name, all) = (
        &main_container(pod)?.name,
        pod.status.as_ref()?.container_statuses.as_ref()?,
    );
    let state = all.iter().find(|one| one.name == *name)?.state.as_ref()?;
    Some(state.running.as_ref()?.started_at.as_ref()?.0)
}

/// The value of a flag of the main container; `true` for a flag without one.
pub(crate) fn flag<'a>(pod: &'a Pod, name: &str) -> Option<&'a str> {
    let container = main_container(pod)?;
    let mut words = container.command.iter().chain(&container.args).flatten();
    let word = words.find(|word| word.split('=').next() == Some(name))?;
    let next = words
        .next()
        .filter(|next| !next.starts_with('-'))
        .map_or("true", String::as_str);
    Some(word.split_once('=').map_or(next, |(_, value)| value))
}
