//! URLs of servers and proxies.

use http::Uri;
use percent_encoding::percent_decode_str;

#[derive(Clone)]
pub(crate) struct Url {
    /// Has a scheme and a host, and no user or password.
    pub(crate) uri: Uri,
    /// Scheme, host and explicit port: what is dialed.
    pub(crate) origin: Uri,
    pub(crate) login: Option<(String, String)>,
}

impl Url {
    /// As in Go, `HOST:PORT` means plain HTTP.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let scheme = scheme.to_ascii_lowercase();
        let default_port: u16 = match scheme.as_str() {
            "http" => 80,
            "https" => 443,
            "socks5" | "socks5h" => 1080,
            _ => return None,
        };
        let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let (login, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let uri: Uri = format!("{scheme}://{address}{path}").parse().ok()?;
        let host = uri.host().filter(|host| !host.is_empty())?;
        let port = match address.strip_prefix(host)? {
            "" | ":" => default_port,
            _ => uri.port_u16()?,
        };
        let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        Some(Self {
            origin: format!("{scheme}://{host}:{port}").parse().ok()?,
            login: (!login.is_empty()).then(|| (decode(user), decode(password))),
            uri,
        })
    }

    pub(crate) fn of_server(text: &str) -> Result<Self, crate::Error> {
        Self::parse(text)
            .filter(|url| !url.is_socks())
            .ok_or(crate::Error::Invalid(
                "the server",
                "an http or https URL, or HOST:PORT",
            ))
    }

    pub(crate) fn is_https(&self) -> bool {
        self.uri.scheme_str() == Some("https")
    }

    pub(crate) fn is_socks(&self) -> bool {
        matches!(self.uri.scheme_str(), Some("socks5" | "socks5h"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_login_is_split_off_and_the_port_is_explicit() {
        let url = Url::parse("SOCKS5://a%40b:p@s:s@[::1]").unwrap();
        assert_eq!(url.origin, "socks5://[::1]:1080");
        assert_eq!(url.login, Some(("a@b".into(), "p@s:s".into())));
        assert_eq!(Url::parse("host/a@b").unwrap().origin, "http://host:80");
    }

    #[test]
    fn malformed_urls_are_rejected() {
        for text in [
            "",
            "/path",
            ":1",
            "https://",
            "ftp://a",
            "a:99999",
            "a b",
            "http://user:pass/word@a",
        ] {
            assert!(Url::parse(text).is_none(), "{text}");
        }
    }
}
