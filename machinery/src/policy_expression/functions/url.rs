//! URLs: absolute ones, and absolute paths.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::signature::{Function, Style, no_overload};
use crate::policy_expression::meter::{Failure, Meter, Outcome};
use crate::policy_expression::types::url::{Url, unescaped};
use crate::policy_expression::value::{Key, Map, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    ("getEscapedPath", Style::Member, 0, 0),
    ("getHost", Style::Member, 0, 0),
    ("getHostname", Style::Member, 0, 0),
    ("getPort", Style::Member, 0, 0),
    ("getQuery", Style::Member, 0, 0),
    ("getScheme", Style::Member, 0, 0),
    ("isURL", Style::Global, 1, 1),
    ("url", Style::Global, 1, 1),
];

pub(super) fn call(name: &str, arguments: &[Value], _: &mut Meter<'_>) -> Outcome {
    let [argument] = arguments else {
        return Err(no_overload(name, arguments));
    };
    let url = match (name, argument) {
        ("isURL", Value::String(text)) => return Ok(Url::check(text).is_ok().into()),
        ("url", Value::String(text)) => {
            return Url::parse(text)
                .map(|url| Value::Url(Arc::new(url)))
                .map_err(|error| {
                    Failure::Error(format!(
                        "URL parse error during conversion from string: parse \"{text}\": {error}"
                    ))
                });
        }
        (_, Value::Url(url)) => url,
        _ => return Err(no_overload(name, arguments)),
    };
    Ok(match name {
        "getScheme" => url.parts.scheme.as_str().into(),
        "getHost" => url.parts.host.as_str().into(),
        "getHostname" => url.host_and_port().0.into(),
        "getPort" => url.host_and_port().1.into(),
        "getEscapedPath" => url.parts.escaped_path.as_str().into(),
        "getQuery" => Value::Map(Arc::new(url.query())),
        _ => return Err(no_overload(name, arguments)),
    })
}

impl Url {
    fn query(&self) -> Map {
        let mut values = BTreeMap::<String, Vec<Value>>::new();
        let query = self.parts.query.as_deref().unwrap_or_default();
        for pair in query
            .split('&')
            .filter(|pair| !pair.is_empty() && !pair.contains(';'))
        {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            if let (Some(name), Some(value)) = (decoded(name), decoded(value)) {
                values.entry(name).or_default().push(value.into());
            }
        }
        values
            .into_iter()
            .map(|(name, values)| (Key::String(name.into()), values.into()))
            .collect()
    }
}

fn decoded(text: &str) -> Option<String> {
    let bytes = unescaped(&text.replace('+', " ")).ok()?;
    Some(String::from_utf8_lossy(&bytes).into_owned())
}
