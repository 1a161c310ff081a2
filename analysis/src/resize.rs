//! Pods whose CPU or memory was changed in place, and the size that their pod template asks for.

use k8s_openapi::api::core::v1::{LimitRangeItem, Pod, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta};

/// The resources that a resize can change.
const RESIZABLE: [&str; 2] = ["cpu", "memory"];

pub(crate) fn is_resize(entry: &ManagedFieldsEntry) -> bool {
    entry.subresource.as_deref() == Some("resize")
}

/// Whether the pod was resized in place. A difference from its template does not show that, since a webhook or a `LimitRange`
/// may have sized the pod when it was created.
///
/// Without managed fields, as in some dumps, any change of the pod's spec counts.
pub(crate) fn is_resized(pod: &ObjectMeta) -> bool {
    let entries = pod.managed_fields.as_ref();
    entries.map_or(pod.generation > Some(1), |entries| entries.iter().any(is_resize))
}

/// The request and the limit of each resource in [`RESIZABLE`]. The maps of a `ResourceRequirements` would take ten times the
/// memory, for every container of every workload.
#[derive(Debug, Clone)]
struct Size([(Option<Quantity>, Option<Quantity>); 2]);

impl Size {
    fn of(resources: Option<&ResourceRequirements>) -> Self {
        Self(RESIZABLE.map(|name| {
            let request = resources.and_then(|all| all.requests.as_ref()?.get(name));
            let limit = resources.and_then(|all| all.limits.as_ref()?.get(name));
            // Kubernetes defaults a pod's request to its limit.
            (request.or(limit).cloned(), limit.cloned())
        }))
    }

    fn apply(&self, resources: &mut Option<ResourceRequirements>, defaults: &[&LimitRangeItem]) {
        let resources = resources.get_or_insert_default();
        for (name, (request, limit)) in RESIZABLE.into_iter().zip(&self.0) {
            let default_request = defaults
                .iter()
                .find_map(|one| one.default_request.as_ref()?.get(name));
            let default_limit = defaults.iter().find_map(|one| one.default.as_ref()?.get(name));
            for (amounts, amount) in [
                (&mut resources.requests, request.as_ref().or(default_request)),
                (&mut resources.limits, limit.as_ref().or(default_limit)),
            ] {
                let amounts = amounts.get_or_insert_default();
                amounts.remove(name);
                amounts.extend(amount.map(|amount| (name.to_owned(), amount.clone())));
            }
        }
    }
}

/// The CPU and memory that a pod template asks for.
#[derive(Debug, Clone, Default)]
pub(crate) struct TemplateSize {
    containers: Box<[(String, Size)]>,
    of_pod: Option<Box<Size>>,
}

impl TemplateSize {
    pub(crate) fn of(template: &PodSpec) -> Self {
        let containers = template
            .containers
            .iter()
            .chain(template.init_containers.iter().flatten());
        Self {
            containers: containers
                .map(|one| (one.name.clone(), Size::of(one.resources.as_ref())))
                .collect(),
            of_pod: template
                .resources
                .as_ref()
                .map(|all| Box::new(Size::of(Some(all)))),
        }
    }

    /// Whether the template is known to give this container no such limit, or no such request.
    pub(crate) fn lacks(&self, container: &str, resource: &str, is_limit: bool) -> bool {
        let sizes = self.containers.iter().filter(|(name, _)| name == container);
        let mut amounts = sizes.flat_map(|(_, size)| RESIZABLE.into_iter().zip(&size.0));
        amounts.any(|(name, (request, limit))| {
            name == resource && if is_limit { limit } else { request }.is_none()
        })
    }

    /// The pod at the template's size. `defaults` are the namespace's limits for containers. A container that the template lacks,
    /// such as an injected sidecar, keeps its size.
    pub(crate) fn applied_to(&self, pod: &Pod, defaults: &[&LimitRangeItem]) -> Pod {
        let mut pod = pod.clone();
        if let Some(spec) = &mut pod.spec {
            for container in spec
                .containers
                .iter_mut()
                .chain(spec.init_containers.iter_mut().flatten())
            {
                if let Some((_, size)) = self.containers.iter().find(|(name, _)| *name == container.name) {
                    size.apply(&mut container.resources, defaults);
                }
            }
            if let Some(size) = &self.of_pod {
                size.apply(&mut spec.resources, &[]);
            }
        }
        pod
    }
}
