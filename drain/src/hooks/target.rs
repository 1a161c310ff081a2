//! Which address an EvictionHook's HTTP action may call. The controller can reach hosts that a tenant cannot, so it calls only
//! the pod's own address.

use std::net::{IpAddr, SocketAddr};

use drydock_client::evictionhook::AcceptedReason;
use serde_json::Value;

/// Why the hook cannot call a pod.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// The pod uses the host's network, so its address is that of its node.
    #[error("it uses the host's network")]
    HostNetwork,
    /// No container has a TCP port of this name.
    #[error("it has no TCP container port named {0}")]
    NoPort(String),
    /// The pod has no IP address yet, or its `status.podIP` cannot be parsed.
    #[error("it has no IP address")]
    NoAddress,
    /// The pod reports an IP address that must not be called, such as a loopback address or a node's. The string says which kind
    /// of address it is.
    #[error("its address {0} is {1}")]
    Address(IpAddr, &'static str),
}

impl TargetError {
    /// The reason for the hook's condition `Accepted`; `None` for a missing address, which is temporary.
    pub const fn reason(&self) -> Option<AcceptedReason> {
        match self {
            Self::HostNetwork | Self::Address(..) => Some(AcceptedReason::AddressRefused),
            Self::NoPort(_) => Some(AcceptedReason::PortNotFound),
            Self::NoAddress => None,
        }
    }
}

/// The primary IP address of a pod, given as its full JSON.
pub fn address(pod: &Value) -> Option<&str> {
    pod.pointer("/status/podIP")?.as_str()
}

/// The address and port number at which to call the named port of a pod, given as its full JSON. `is_node` says whether an
/// address belongs to a node.
///
/// # Errors
/// [`TargetError`] if the pod has no such port, or no address that may be called.
pub fn of(pod: &Value, port: &str, is_node: impl Fn(IpAddr) -> bool) -> Result<SocketAddr, TargetError> {
    if pod.pointer("/spec/hostNetwork") == Some(&Value::Bool(true)) {
        return Err(TargetError::HostNetwork);
    }
    let list = |value: &'_ Value, path| {
        value
            .pointer(path)
            .and_then(Value::as_array)
            .cloned()
            .unwrap_or_default()
    };
    let containers = [list(pod, "/spec/containers"), list(pod, "/spec/initContainers")].concat();
    let mut ports = containers.iter().flat_map(|container| list(container, "/ports"));
    let number = ports
        .find(|one| {
            text(one, "/name") == Some(port) && text(one, "/protocol").is_none_or(|name| name == "TCP")
        })
        .and_then(|one| u16::try_from(one.get("containerPort")?.as_u64()?).ok())
        .ok_or_else(|| TargetError::NoPort(port.to_owned()))?;
    let ip = address(pod).and_then(parse).ok_or(TargetError::NoAddress)?;
    let (is_link_local, is_special) = match ip {
        IpAddr::V4(ip) => (
            ip.is_link_local(),
            ip.is_broadcast() || matches!(ip.octets(), [0, ..]),
        ),
        IpAddr::V6(ip) => (ip.is_unicast_link_local(), ip.is_unspecified()),
    };
    let what = if ip.is_loopback() {
        "a loopback address"
    } else if is_link_local {
        "link-local"
    } else if is_special || ip.is_multicast() {
        "not that of a single host"
    } else if text(pod, "/status/hostIP").and_then(parse) == Some(ip) || is_node(ip) {
        "that of a node"
    } else {
        return Ok(SocketAddr::new(ip, number));
    };
    Err(TargetError::Address(ip, what))
}

/// Parses an IP address. An IPv4-mapped IPv6 address becomes IPv4, since it reaches the same host and needs the same checks.
pub fn parse(address: &str) -> Option<IpAddr> {
    Some(address.parse::<IpAddr>().ok()?.to_canonical())
}

fn text<'a>(value: &'a Value, path: &str) -> Option<&'a str> {
    value.pointer(path)?.as_str()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The target for a sample pod with the fields of `patch`. It only computes the address, and opens no connection.
    fn target(patch: &Value) -> Result<SocketAddr, TargetError> {
        let ports = json!([
            {"name": "dns", "containerPort": 53, "protocol": "UDP"}, {"name": "admin", "containerPort": 8080},
        ]);
        let mut pod = json!({
            "spec": {"containers": [{}, {"ports": ports}]}, "status": {"podIP": "10.1.0.7", "hostIP": "192.0.2.1"},
        });
        for part in ["spec", "status"] {
            for (key, value) in patch[part].as_object().into_iter().flatten() {
                pod[part][key] = value.clone();
            }
        }
        let port = patch["port"].as_str().unwrap_or("admin");
        of(&pod, port, |ip| Some(ip) == parse("192.0.2.2"))
    }

    #[test]
    fn only_a_named_tcp_port_at_the_address_of_the_pod_is_called() {
        assert_eq!(target(&json!({})).unwrap().to_string(), "10.1.0.7:8080");
        let six = target(&json!({"status": {"podIP": "fd00::7"}}));
        assert_eq!(six.unwrap().to_string(), "[fd00::7]:8080");
        for port in ["dns", "8080", "other"] {
            assert_eq!(
                target(&json!({"port": port})),
                Err(TargetError::NoPort(port.to_owned()))
            );
        }
        assert_eq!(
            target(&json!({"spec": {"hostNetwork": true}})),
            Err(TargetError::HostNetwork)
        );
        for address in [Value::Null, json!(""), json!("example.com"), json!("0x7f.1")] {
            assert_eq!(
                target(&json!({"status": {"podIP": address}})),
                Err(TargetError::NoAddress)
            );
        }
    }

    #[test]
    fn addresses_that_are_not_those_of_pods_are_refused() {
        for (what, addresses) in [
            (
                "loopback",
                &["127.0.0.1", "127.8.8.8", "::1", "::ffff:127.0.0.1"][..],
            ),
            ("link-local", &["169.254.7.7", "::ffff:169.254.7.7", "fe80::1"]),
            (
                "single host",
                &[
                    "0.0.0.0",
                    "0.1.2.3",
                    "::",
                    "255.255.255.255",
                    "224.0.0.1",
                    "ff02::1",
                ],
            ),
            ("node", &["192.0.2.1", "192.0.2.2", "::ffff:192.0.2.2"]),
        ] {
            for address in addresses {
                let refusal = target(&json!({"status": {"podIP": address}})).unwrap_err();
                assert!(refusal.to_string().contains(what), "{address}: {refusal}");
            }
        }
    }
}
