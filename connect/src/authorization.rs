//! Values of the `Authorization` and `Proxy-Authorization` headers.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;

use crate::Error;

pub(crate) fn basic(user: &str, password: &str) -> Result<HeaderValue, Error> {
    header("Basic", &STANDARD.encode(format!("{user}:{password}")))
}

pub(crate) fn bearer(token: &str) -> Result<HeaderValue, Error> {
    header("Bearer", token.trim())
}

fn header(scheme: &str, secret: &str) -> Result<HeaderValue, Error> {
    let value = HeaderValue::try_from(format!("{scheme} {secret}")).ok();
    let mut value = value
        .filter(|_| !secret.is_empty())
        .ok_or(Error::Invalid("the token", "one non-empty line"))?;
    value.set_sensitive(true);
    Ok(value)
}
