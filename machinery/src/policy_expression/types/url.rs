//! A URL and its parts, as Go's `net/url` parses them.

use std::net::Ipv6Addr;

#[derive(Debug)]
pub struct Url {
    /// The whole text.
    pub text: String,
    pub(in crate::policy_expression) parts: Parts,
}

/// URLs are equal if these are.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::policy_expression) struct Parts {
    pub(in crate::policy_expression) scheme: String,
    /// What follows the scheme if no slash does: `mailto:a@example.com`.
    opaque: String,
    user: Option<Vec<u8>>,
    pub(in crate::policy_expression) host: String,
    pub(in crate::policy_expression) escaped_path: String,
    pub(in crate::policy_expression) query: Option<String>,
    fragment: Vec<u8>,
}

impl Url {
    /// Checks a text as the target of an HTTP request, in which `#` and a leading `//` have no meaning.
    pub(in crate::policy_expression) fn check(text: &str) -> Result<(), String> {
        Parts::parse(text, false).map(drop)
    }

    pub(in crate::policy_expression) fn parse(text: &str) -> Result<Self, String> {
        Self::check(text)?;
        let (before, fragment) = text.split_once('#').unwrap_or((text, ""));
        let parts = Parts {
            fragment: unescaped(fragment)?,
            ..Parts::parse(before, !text.starts_with("///"))?
        };
        Ok(Self {
            text: text.to_owned(),
            parts,
        })
    }

    pub(in crate::policy_expression) fn host_and_port(&self) -> (&str, &str) {
        let host = self.parts.host.as_str();
        let (name, port) = host
            .rsplit_once(':')
            .filter(|(_, port)| is_port(port))
            .unwrap_or((host, ""));
        let address = name.strip_prefix('[').and_then(|name| name.strip_suffix(']'));
        (address.unwrap_or(name), port)
    }
}

impl Parts {
    fn parse(text: &str, host_without_scheme: bool) -> Result<Self, String> {
        if text.is_empty() {
            return Err("empty url".to_owned());
        }
        if text.chars().any(|character| character.is_ascii_control()) {
            return Err("net/url: invalid control character in URL".to_owned());
        }
        let (scheme, rest) = text
            .split_once(':')
            .filter(|(scheme, _)| is_scheme(scheme))
            .unwrap_or(("", text));
        let (mut path, query) = rest
            .split_once('?')
            .map_or((rest, None), |(path, query)| (path, Some(query.to_owned())));
        let mut parts = Self {
            scheme: scheme.to_ascii_lowercase(),
            query,
            ..Self::default()
        };
        if !path.starts_with('/') && text != "*" {
            if scheme.is_empty() {
                return Err("invalid URI for request".to_owned());
            }
            return Ok(Self {
                opaque: path.to_owned(),
                ..parts
            });
        }
        if let Some(after) = path.strip_prefix("//")
            && (host_without_scheme || !scheme.is_empty())
        {
            let mut host;
            (host, path) = after.split_at(after.find('/').unwrap_or(after.len()));
            if let Some((user, after)) = host.rsplit_once('@') {
                if !user.chars().all(|c| is_allowed(c, "@")) {
                    return Err("net/url: invalid userinfo".to_owned());
                }
                (parts.user, host) = (Some(unescaped(user)?), after);
            }
            parts.host = parse_host(&parts.scheme, host)?;
        }
        parts.escaped_path = escaped_path(path)?;
        Ok(parts)
    }
}

fn parse_host(scheme: &str, host: &str) -> Result<String, String> {
    let (name, port) =
        if let Some((inside, port)) = host.strip_prefix('[').and_then(|host| host.rsplit_once(']')) {
            let address = inside.split_once("%25").map_or(inside, |(address, _)| address);
            address.parse::<Ipv6Addr>().map_err(|_| "invalid IP-literal")?;
            (address, port)
        } else {
            // Other schemes may list several hosts with their ports.
            let colon = if matches!(scheme, "http" | "https") {
                host.find(':')
            } else {
                host.rfind(':')
            };
            host.split_at(colon.unwrap_or(host.len()))
        };
    if name.contains('[') {
        return Err("invalid IP-literal".to_owned());
    }
    if !port.is_empty() && !port.strip_prefix(':').is_some_and(is_port) {
        return Err(format!("invalid port \"{port}\" after host"));
    }
    if let Some(character) = host.chars().find(|c| c.is_ascii() && !is_allowed(*c, "[]<>\"")) {
        return Err(format!("invalid character \"{character}\" in host name"));
    }
    // Of ASCII, only `%` may be escaped in a name.
    if let Some(escape) = name
        .split('%')
        .skip(1)
        .find(|rest| *rest < "8" && !rest.starts_with("25"))
    {
        return Err(invalid_escape(escape));
    }
    Ok(String::from_utf8_lossy(&unescaped(host)?).into_owned())
}

/// The path as written if that is a valid encoding, and otherwise encoded anew.
fn escaped_path(path: &str) -> Result<String, String> {
    let bytes = unescaped(path)?;
    if path.chars().all(|c| is_allowed(c, "/@[]")) {
        return Ok(path.to_owned());
    }
    let encoded = bytes.into_iter().map(|byte| match char::from(byte) {
        c if c.is_ascii_alphanumeric() || "-._~$&+,/:;=@".contains(c) => c.to_string(),
        _ => format!("%{byte:02X}"),
    });
    Ok(encoded.collect())
}

/// Whether a character is allowed in all parts, or is one of `others`.
fn is_allowed(character: char, others: &str) -> bool {
    character.is_ascii_alphanumeric() || "-._~!$&'()*+,;=:%".contains(character) || others.contains(character)
}

fn is_port(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}

/// Decodes the escapes. Each `%` must begin one.
pub(in crate::policy_expression) fn unescaped(text: &str) -> Result<Vec<u8>, String> {
    let mut pieces = text.split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        let digits = piece.get(..2).filter(|digits| !digits.starts_with('+'));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.ok_or_else(|| invalid_escape(piece))?);
        bytes.extend(piece.bytes().skip(2));
    }
    Ok(bytes)
}

fn invalid_escape(rest: &str) -> String {
    format!("invalid URL escape \"%{rest:.2}\"")
}
