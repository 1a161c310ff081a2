//! Service accounts, roles and bindings, as plain objects: manifests that contain them apply, but grant nothing.

use drydock_proto::kinds::Scope;

use super::{BuiltIn, Rules};
use crate::host::DENIED;

pub(super) fn kinds() -> Vec<BuiltIn> {
    let rbac = |kind, plural, singular, scope| BuiltIn {
        group: "rbac.authorization.k8s.io",
        kind,
        plural,
        singular,
        scope,
        rules: Rules {
            warning: Some(DENIED),
            ..Rules::PLAIN
        },
        ..BuiltIn::V1
    };
    vec![
        BuiltIn {
            kind: "ServiceAccount",
            plural: "serviceaccounts",
            singular: "serviceaccount",
            short_names: &["sa"],
            ..BuiltIn::V1
        },
        rbac("ClusterRole", "clusterroles", "clusterrole", Scope::Cluster),
        rbac(
            "ClusterRoleBinding",
            "clusterrolebindings",
            "clusterrolebinding",
            Scope::Cluster,
        ),
        rbac("Role", "roles", "role", Scope::Namespaced),
        rbac("RoleBinding", "rolebindings", "rolebinding", Scope::Namespaced),
    ]
}
