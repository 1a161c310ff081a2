//! Picks the cluster, the user and the namespace from a kubeconfig and kubectl's flags.

use std::collections::BTreeMap;
use std::path::Path;

use crate::kubeconfig::Kubeconfig;
use crate::{Cluster, Context, Error, User};

/// kubectl's flags. An empty value is an absent one.
#[derive(Default)]
pub struct Overrides {
    /// `--context`.
    pub current_context: Option<String>,
    /// Fields of the chosen context.
    pub context: Context,
    /// Fields of the chosen cluster.
    pub cluster: Cluster,
    /// Fields of the chosen user.
    pub user: User,
}

#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) cluster: Cluster,
    pub(crate) user: User,
    pub(crate) namespace: Option<String>,
    /// The name of the context that it comes from.
    pub(crate) context: Option<String>,
    /// Whether it is the pod's service account.
    pub(crate) is_in_cluster: bool,
}

/// `pod` applies when nothing names a cluster; its namespace also when nothing names one.
pub(crate) fn select(
    mut config: Kubeconfig,
    flags: Overrides,
    pod: Option<Selection>,
) -> Result<Selection, Error> {
    let names = flags.context.normalized();
    let cluster = flags.cluster.normalized(Path::new(""));
    let chosen = flags.current_context.filter(|name| !name.is_empty());
    // A dangling name must not lead to another cluster, the pod's.
    let needs_cluster = cluster.server.is_none();
    let context_name = chosen.clone().or_else(|| config.current_context.clone());
    let context_name = context_name.filter(|name| config.contexts.contains_key(name));
    let context = entry(
        "context",
        &mut config.contexts,
        chosen,
        config.current_context,
        needs_cluster,
    )?;
    let is_unnamed = names.cluster.is_none() && context.cluster.is_none();
    let mut selection = Selection {
        cluster: entry(
            "cluster",
            &mut config.clusters,
            names.cluster,
            context.cluster,
            needs_cluster,
        )?,
        user: entry("user", &mut config.users, names.user, context.user, false)?,
        context: context_name,
        ..Selection::default()
    };
    let namespace = names
        .namespace
        .or(context.namespace)
        .or_else(|| pod.as_ref()?.namespace.clone());
    if needs_cluster && selection.cluster.server.is_none() {
        selection = pod.filter(|_| is_unnamed).ok_or(Error::NoServer)?;
    }
    selection.namespace = namespace;
    override_cluster(&mut selection.cluster, cluster);
    override_user(&mut selection.user, flags.user.normalized(Path::new("")));
    Ok(selection)
}

/// An entry that a flag names must exist; one that the file names only if it `is_needed`.
fn entry<T: Default>(
    kind: &'static str,
    entries: &mut BTreeMap<String, T>,
    flag: Option<String>,
    of_file: Option<String>,
    is_needed: bool,
) -> Result<T, Error> {
    let must_exist = flag.is_some() || (is_needed && of_file.is_some());
    let name = flag.or(of_file).unwrap_or_default();
    match entries.remove(&name) {
        None if must_exist => Err(Error::NoEntry(kind, name)),
        found => Ok(found.unwrap_or_default()),
    }
}

fn override_cluster(cluster: &mut Cluster, flags: Cluster) {
    if flags.certificate_authority.is_some() || flags.insecure_skip_tls_verify == Some(true) {
        cluster.certificate_authority = flags.certificate_authority;
        cluster.certificate_authority_data = None;
        cluster.insecure_skip_tls_verify = flags.insecure_skip_tls_verify;
    }
    if replace(&mut cluster.server, flags.server) {
        cluster.tls_server_name = None;
    }
    replace(&mut cluster.tls_server_name, flags.tls_server_name);
    replace(&mut cluster.proxy_url, flags.proxy_url);
    replace(&mut cluster.disable_compression, flags.disable_compression);
}

fn override_user(user: &mut User, flags: User) {
    if replace(&mut user.token, flags.token) {
        user.token_file = None;
        user.username = None;
    }
    if replace(&mut user.client_certificate, flags.client_certificate) {
        user.client_certificate_data = None;
    }
    if replace(&mut user.client_key, flags.client_key) {
        user.client_key_data = None;
    }
    replace(&mut user.username, flags.username);
    replace(&mut user.password, flags.password);
    replace(&mut user.r#as, flags.r#as);
    replace(&mut user.as_uid, flags.as_uid);
    replace(&mut user.as_groups, flags.as_groups);
    user.as_user_extra
        .get_or_insert_default()
        .extend(flags.as_user_extra.unwrap_or_default());
}

/// Returns whether the flag is set.
fn replace<T>(field: &mut Option<T>, flag: Option<T>) -> bool {
    flag.map(|value| field.replace(value)).is_some()
}

#[cfg(test)]
mod tests {

    use super::*;

    fn in_pod(config: Kubeconfig, flags: Overrides) -> Result<Selection, Error> {
        let mut pod = Selection {
            namespace: Some("own".into()),
            ..Selection::default()
        };
        pod.user.token_file = Some("token".into());
        select(config, flags, Some(pod))
    }

    #[test]
    fn flags_apply_to_the_service_account() {
        let mut flags = Overrides::default();
        flags.user.r#as = Some("ann".into());
        let user = in_pod(Kubeconfig::default(), flags).unwrap().user;
        assert!(user.token_file.is_some() && user.r#as.is_some());
    }

    #[test]
    fn another_server_gets_the_namespace_of_the_pod_but_not_its_token() {
        let mut flags = Overrides::default();
        flags.cluster.server = Some("https://other.invalid".into());
        let selection = in_pod(Kubeconfig::default(), flags).unwrap();
        assert_eq!(selection.user.token_file, None);
        assert_eq!(selection.namespace.unwrap(), "own");
    }

    #[test]
    fn a_dangling_context_does_not_lead_to_the_cluster_of_the_pod() {
        let config = Kubeconfig {
            current_context: Some("gone".into()),
            ..Kubeconfig::default()
        };
        assert!(matches!(
            in_pod(config, Overrides::default()),
            Err(Error::NoEntry("context", _))
        ));
    }
}
