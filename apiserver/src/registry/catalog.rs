//! The resources that a server serves, by group and version.

use std::sync::Arc;

use super::endpoint::Endpoint;
use super::resource::Resource;

/// Every resource that a server serves.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    resources: Vec<Arc<Resource>>,
}

impl Catalog {
    /// A catalog of these resources. Aggregated discovery lists them in this order.
    pub fn new(resources: Vec<Arc<Resource>>) -> Self {
        Self { resources }
    }

    /// All resources.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.resources.iter()
    }

    /// All served group-versions, in the order of the resources and their versions. The first version of a group is its preferred
    /// one.
    pub fn group_versions(&self) -> Vec<(&'static str, &'static str)> {
        let mut found: Vec<(&'static str, &'static str)> = Vec::new();
        for resource in &self.resources {
            for served_version in &resource.served_versions {
                if !found.contains(&(resource.group, served_version.version)) {
                    found.push((resource.group, served_version.version));
                }
            }
        }
        found
    }

    /// The resources that are served in a group-version, each as an [`Endpoint`].
    pub fn of_group_version<'a>(
        &'a self,
        group: &'a str,
        version: &'a str,
    ) -> impl Iterator<Item = Endpoint> + 'a {
        self.resources
            .iter()
            .filter(move |resource| resource.group == group)
            .flat_map(Endpoint::all)
            .filter(move |endpoint| endpoint.served_version().version == version)
    }
}
