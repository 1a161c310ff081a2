//! Chooses the proxy for a server, by Go's rules.

use std::net::{IpAddr, SocketAddr};

use crate::Error;
use crate::url::Url;

/// `configured` is the kubeconfig's `proxy-url`, which `NO_PROXY` does not affect.
pub(crate) fn choose(
    server: &Url,
    configured: Option<&str>,
    environment: impl Fn(&str) -> Option<String>,
) -> Result<Option<Url>, Error> {
    let parse =
        |name, text: &str| Url::parse(text).ok_or(Error::Invalid(name, "an http, https or socks5 URL"));
    if let Some(text) = configured {
        return parse("proxy-url", text).map(Some);
    }
    let variable = |name: &str| {
        [name, &name.to_ascii_lowercase()]
            .into_iter()
            .filter_map(&environment)
            .find(|value| !value.is_empty())
    };
    if is_exempt(server, &variable("NO_PROXY").unwrap_or_default()) {
        return Ok(None);
    }
    let name = if server.is_https() {
        "HTTPS_PROXY"
    } else {
        "HTTP_PROXY"
    };
    variable(name).map(|text| parse(name, &text)).transpose()
}

fn is_exempt(server: &Url, no_proxy: &str) -> bool {
    let host = server.origin.host().unwrap_or_default().to_ascii_lowercase();
    let port = server.origin.port_u16().unwrap_or_default();
    let address = host
        .trim_matches(['[', ']'])
        .parse()
        .ok()
        .map(|address: IpAddr| address.to_canonical());
    let matches = |entry: &str| match address {
        _ if entry == "*" => true,
        Some(address) => matches_address(entry, address, port),
        None => matches_name(entry, &host, port),
    };
    host == "localhost"
        || address.is_some_and(|address| address.is_loopback())
        || no_proxy
            .to_ascii_lowercase()
            .split(',')
            .map(str::trim)
            .any(matches)
}

fn matches_address(entry: &str, address: IpAddr, port: u16) -> bool {
    let Some((network, length)) = entry.split_once('/') else {
        return entry.parse() == Ok(address) || entry.parse() == Ok(SocketAddr::new(address, port));
    };
    let common_bits = match (network.parse(), address) {
        (Ok(IpAddr::V4(network)), IpAddr::V4(address)) => {
            (network.to_bits() ^ address.to_bits()).leading_zeros()
        }
        (Ok(IpAddr::V6(network)), IpAddr::V6(address)) => {
            (network.to_bits() ^ address.to_bits()).leading_zeros()
        }
        _ => return false,
    };
    length.parse().is_ok_and(|length: u32| length <= common_bits)
}

fn matches_name(entry: &str, host: &str, port: u16) -> bool {
    let (name, only_port) = entry.split_once(':').unwrap_or((entry, ""));
    let domain = name.strip_prefix("*.").or(name.strip_prefix('.')).unwrap_or(name);
    let is_subdomain = host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.'));
    !name.is_empty()
        && (host == name || is_subdomain)
        && (only_port.is_empty() || only_port.parse() == Ok(port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_has_the_rules_of_go() {
        for (server, exempting, others) in [
            (
                "api.Corp.test",
                "* corp.test .corp.test *.corp.test API.corp.test corp.test:443",
                "orp.test .api.corp.test *.api.corp.test *corp.test corp.test:80 :443 api 0.0.0.0/0",
            ),
            ("corp.test.", "corp.test.", "corp.test"),
            (
                "192.0.2.9:6443",
                "* 192.0.2.9 192.0.2.9:6443 192.0.2.1/24 192.0.2.9/32 0.0.0.0/0",
                "192.0.2.9:443 192.0.2.0/29 192.0.2.9/33 192.0.2.* .9 ::/0 /",
            ),
            (
                "[2001:db8::1]",
                "2001:DB8:0::1 [2001:db8::1]:443 2001:db8::/32",
                "[2001:db8::1]:1 2001:db9::/32 0.0.0.0/0",
            ),
        ] {
            let url = Url::parse(&format!("https://{server}")).unwrap();
            for (entries, expected) in [(exempting, true), (others, false)] {
                for entry in entries.split(' ') {
                    assert_eq!(
                        is_exempt(&url, &format!("other,, {entry} ")),
                        expected,
                        "{server} {entry}"
                    );
                }
            }
        }
        for server in ["localhost:1", "127.1.2.3", "[::1]", "[::ffff:127.0.0.1]"] {
            assert!(is_exempt(&Url::parse(server).unwrap(), ""), "{server}");
        }
    }

    #[test]
    fn the_kubeconfig_precedes_the_variable_of_the_scheme() {
        for (server, configured, variables, expected) in [
            (
                "https://a",
                None,
                "https_proxy=lower HTTPS_PROXY=upper",
                Some("upper"),
            ),
            ("https://a", None, "https_proxy=lower HTTPS_PROXY=", Some("lower")),
            ("https://a", None, "HTTP_PROXY=plain ALL_PROXY=all", None),
            (
                "http://a",
                None,
                "HTTP_PROXY=plain HTTPS_PROXY=upper",
                Some("plain"),
            ),
            ("https://a", None, "HTTPS_PROXY=ftp://unused no_proxy=a", None),
            (
                "https://a",
                Some("http://own"),
                "HTTPS_PROXY=upper NO_PROXY=*",
                Some("own"),
            ),
        ] {
            let environment = |name: &str| {
                variables
                    .split(' ')
                    .find_map(|one| Some(one.strip_prefix(name)?[1..].to_owned()))
            };
            let proxy = choose(&Url::parse(server).unwrap(), configured, environment).unwrap();
            assert_eq!(
                proxy.as_ref().and_then(|url| url.uri.host()),
                expected,
                "{variables}"
            );
        }
    }
}
