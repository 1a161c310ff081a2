//! Predicts whether Pod Security admission rejects a pod's replacement. It can reject the replacement of a running pod, because
//! tightening a namespace's level evicts nothing.
//!
//! The rules are in <https://github.com/kubernetes/pod-security-admission/tree/v0.37.2/policy>.

use k8s_openapi::api::core::v1::{Container, Namespace, Pod, PodSpec, SecurityContext, Volume};

const ENFORCE: &str = "pod-security.kubernetes.io/enforce";
const ENFORCE_VERSION: &str = "pod-security.kubernetes.io/enforce-version";
/// The oldest minor version of Kubernetes that Drydock supports.
const OLDEST_MINOR: u32 = 32;

const BASELINE_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];
/// Each with the minor version from which it is allowed.
const SYSCTLS: [(&str, u32); 14] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
    ("net.ipv4.tcp_slow_start_after_idle", 37),
    ("net.ipv4.tcp_notsent_lowat", 37),
];
const SELINUX_TYPES: [(&str, u32); 5] = [
    ("", 0),
    ("container_t", 0),
    ("container_init_t", 0),
    ("container_kvm_t", 0),
    ("container_engine_t", 31),
];

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Admitted,
    /// The level, and what the pod has that the level forbids.
    Rejected(&'static str, &'static str),
    /// Some supported versions of Kubernetes admit the pod, and others do not.
    DependsOnVersion,
}

pub(crate) fn admission(pod: &Pod, namespace: &Namespace) -> Admission {
    let label = |key| Some(namespace.metadata.labels.as_ref()?.get(key)?.as_str());
    let (level, is_restricted) = match label(ENFORCE) {
        None | Some("privileged") => return Admission::Admitted,
        Some("baseline") => ("baseline", false),
        // Kubernetes treats an invalid level as the strictest.
        Some(_) => ("restricted", true),
    };
    let pinned = label(ENFORCE_VERSION).and_then(|version| version.strip_prefix("v1.")?.parse().ok());
    // A cluster applies no rules that are newer than itself, and its version is not known.
    let newest = pinned.unwrap_or(u32::MAX);
    match [newest.min(OLDEST_MINOR), newest].map(|minor| violation(pod, is_restricted, minor)) {
        [None, None] => Admission::Admitted,
        [Some(_), Some(what)] => Admission::Rejected(level, what),
        _ => Admission::DependsOnVersion,
    }
}

/// Whether every level admits the pod, so that its namespace's labels do not matter.
pub(crate) fn passes_every_level(pod: &Pod) -> bool {
    [OLDEST_MINOR, u32::MAX]
        .into_iter()
        .all(|minor| violation(pod, true, minor).is_none())
}

/// Whether every level allows the volume's type.
pub(crate) const fn is_unrestricted(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.csi.is_some()
        || volume.downward_api.is_some()
        || volume.empty_dir.is_some()
        || volume.ephemeral.is_some()
        || volume.image.is_some()
        || volume.persistent_volume_claim.is_some()
        || volume.projected.is_some()
        || volume.secret.is_some()
}

/// Whether one of the container's probes or lifecycle handlers names a host.
pub(crate) fn calls_other_host(container: &Container) -> bool {
    let probes = [
        &container.liveness_probe,
        &container.readiness_probe,
        &container.startup_probe,
    ];
    let probes = probes
        .into_iter()
        .flatten()
        .map(|one| (&one.http_get, &one.tcp_socket));
    let handlers = container
        .lifecycle
        .iter()
        .flat_map(|all| [&all.post_start, &all.pre_stop]);
    let mut calls = probes.chain(handlers.flatten().map(|one| (&one.http_get, &one.tcp_socket)));
    calls.any(|(http, tcp)| {
        let hosts = http.iter().flat_map(|one| &one.host);
        hosts
            .chain(tcp.iter().flat_map(|one| &one.host))
            .any(|host| !host.is_empty())
    })
}

fn containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.containers
        .iter()
        .chain(spec.init_containers.iter().flatten())
}

fn violation(pod: &Pod, is_restricted: bool, minor: u32) -> Option<&'static str> {
    let spec = pod.spec.as_ref()?;
    // The pod's settings, in the form that containers have.
    let of_pod = spec.security_context.clone().unwrap_or_default();
    let of_pod = SecurityContext {
        app_armor_profile: of_pod.app_armor_profile,
        run_as_non_root: of_pod.run_as_non_root,
        run_as_user: of_pod.run_as_user,
        se_linux_options: of_pod.se_linux_options,
        seccomp_profile: of_pod.seccomp_profile,
        windows_options: of_pod.windows_options,
        ..SecurityContext::default()
    };
    let unset = SecurityContext::default();
    let own = containers(spec).map(|one| one.security_context.as_ref().unwrap_or(&unset));
    let rules = Rules {
        pod,
        spec,
        of_pod: &of_pod,
        of_containers: own.collect(),
        minor,
    };
    rules
        .baseline()
        .or_else(|| rules.restricted().filter(|_| is_restricted))
}

struct Rules<'a> {
    pod: &'a Pod,
    spec: &'a PodSpec,
    of_pod: &'a SecurityContext,
    of_containers: Vec<&'a SecurityContext>,
    minor: u32,
}

fn first<const N: usize>(rules: [(bool, &'static str); N]) -> Option<&'static str> {
    rules
        .into_iter()
        .find_map(|(is_broken, what)| is_broken.then_some(what))
}

fn is_confined(profile_type: &str) -> bool {
    matches!(profile_type, "RuntimeDefault" | "Localhost")
}

fn added(context: &SecurityContext) -> impl Iterator<Item = &str> {
    let all = context
        .capabilities
        .iter()
        .flat_map(|all| all.add.iter().flatten());
    all.map(String::as_str)
}

fn unmasks_proc(context: &SecurityContext) -> bool {
    context
        .proc_mount
        .as_deref()
        .is_some_and(|mount| mount != "Default")
}

impl Rules<'_> {
    /// Whether this holds for the pod's settings, or for those of a container.
    fn anywhere(&self, holds: impl Fn(&SecurityContext) -> bool) -> bool {
        holds(self.of_pod) || self.in_a_container(holds)
    }

    fn in_a_container(&self, holds: impl Fn(&SecurityContext) -> bool) -> bool {
        self.of_containers.iter().copied().any(holds)
    }

    fn allows(&self, list: &[(&str, u32)], name: &str) -> bool {
        list.iter()
            .any(|(allowed, since)| *allowed == name && self.minor >= *since)
    }

    fn has_own_users(&self) -> bool {
        self.minor >= 35 && self.spec.host_users == Some(false)
    }

    /// Whether an annotation with this prefix names a profile that is neither the default nor one on the node.
    fn annotates_unconfined(&self, prefix: &str) -> bool {
        let mut annotations = self.pod.metadata.annotations.iter().flatten();
        annotations.any(|(key, value)| {
            key.starts_with(prefix)
                && !["", "runtime/default", "docker/default"].contains(&value.as_str())
                && !value.starts_with("localhost/")
        })
    }

    fn baseline(&self) -> Option<&'static str> {
        let spec = self.spec;
        let mut ports = containers(spec).flat_map(|one| one.ports.iter().flatten());
        let mut sysctls = spec
            .security_context
            .iter()
            .flat_map(|all| all.sysctls.iter().flatten());
        let sets_selinux = |context: &SecurityContext| {
            context.se_linux_options.as_ref().is_some_and(|options| {
                !self.allows(&SELINUX_TYPES, options.type_.as_deref().unwrap_or_default())
                    || options
                        .user
                        .iter()
                        .chain(&options.role)
                        .any(|name| !name.is_empty())
            })
        };
        let lifts_app_armor = self.annotates_unconfined("container.apparmor.security.beta.kubernetes.io/")
            || self.anywhere(|one| {
                one.app_armor_profile
                    .iter()
                    .any(|profile| !is_confined(&profile.type_))
            });
        let lifts_seccomp = if self.minor >= 19 {
            self.anywhere(|one| {
                one.seccomp_profile
                    .iter()
                    .any(|profile| !is_confined(&profile.type_))
            })
        } else {
            self.annotates_unconfined("seccomp.security.alpha.kubernetes.io/")
                || self.annotates_unconfined("container.seccomp.security.alpha.kubernetes.io/")
        };
        first([
            (
                [spec.host_network, spec.host_pid, spec.host_ipc].contains(&Some(true)),
                "a host namespace",
            ),
            (
                self.in_a_container(|one| one.privileged == Some(true)),
                "a privileged container",
            ),
            (
                spec.volumes.iter().flatten().any(|one| one.host_path.is_some()),
                "a hostPath volume",
            ),
            (
                ports.any(|port| port.host_port.is_some_and(|number| number != 0)),
                "a host port",
            ),
            (
                self.in_a_container(|one| added(one).any(|name| !BASELINE_CAPABILITIES.contains(&name))),
                "an added capability",
            ),
            (lifts_app_armor, "an unconfined AppArmor profile"),
            (lifts_seccomp, "an unconfined seccomp profile"),
            (self.anywhere(sets_selinux), "its seLinuxOptions"),
            (
                !self.has_own_users() && self.in_a_container(unmasks_proc),
                "its procMount",
            ),
            (sysctls.any(|one| !self.allows(&SYSCTLS, &one.name)), "a sysctl"),
            (
                self.anywhere(|one| {
                    one.windows_options
                        .iter()
                        .any(|all| all.host_process == Some(true))
                }),
                "a host process",
            ),
            (
                self.minor >= 34 && containers(spec).any(calls_other_host),
                "a host in a probe or a lifecycle handler",
            ),
        ])
    }

    fn restricted(&self) -> Option<&'static str> {
        let (spec, minor, of_pod) = (self.spec, self.minor, self.of_pod);
        let is_linux = minor < 25 || spec.os.iter().all(|os| os.name != "windows");
        let may_be_root = of_pod.run_as_non_root == Some(false)
            || self.in_a_container(|one| one.run_as_non_root.or(of_pod.run_as_non_root) != Some(true))
            || (minor >= 23 && self.anywhere(|one| one.run_as_user == Some(0)));
        let keeps_capabilities = |context: &SecurityContext| {
            let mut dropped = context
                .capabilities
                .iter()
                .flat_map(|all| all.drop.iter().flatten());
            !dropped.any(|name| name == "ALL") || added(context).any(|name| name != "NET_BIND_SERVICE")
        };
        let lacks_seccomp =
            of_pod.seccomp_profile.is_none() && self.in_a_container(|one| one.seccomp_profile.is_none());
        first([
            (
                !spec.volumes.iter().flatten().all(is_unrestricted),
                "the type of a volume",
            ),
            (
                may_be_root && !self.has_own_users(),
                "a container that may run as root",
            ),
            (
                is_linux
                    && minor >= 8
                    && self.in_a_container(|one| one.allow_privilege_escalation != Some(false)),
                "a container that allows privilege escalation",
            ),
            (
                is_linux && minor >= 22 && self.in_a_container(keeps_capabilities),
                "a container that keeps capabilities",
            ),
            (
                is_linux && minor >= 19 && lacks_seccomp,
                "a container without a seccomp profile",
            ),
            (self.in_a_container(unmasks_proc), "its procMount"),
        ])
    }
}
