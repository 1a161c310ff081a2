//! The `oidc` auth provider. Its tokens are kept in the kubeconfig and shared with kubectl, since a refresh token may be
//! valid only once. kube's implementation does not save them.

use std::fs::{self, File};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use http_body_util::{BodyExt as _, Limited};
use jiff::Timestamp;
use serde_json::Value;
use tower::BoxError;

use crate::authorization::basic;
use crate::dial::Dialer;
use crate::kubeconfig::{Kubeconfig, Provider, documents};
use crate::url::Url;
use crate::{Cluster, Error, Options, proxy, with_causes};

const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// A token is refreshed this long before it expires.
const MARGIN_SECONDS: i64 = 10;

/// The token, and when to refresh it.
pub(super) async fn id_token(
    loaded: &Provider,
    now: Timestamp,
) -> Result<(String, Option<Timestamp>), Error> {
    let saved = reread(loaded);
    let provider = saved.as_ref().unwrap_or(loaded);
    let token = match setting(provider, "id-token") {
        Ok(token) if expiry(token).is_none_or(|expires| now < expires) => token.to_owned(),
        _ => tokio::time::timeout(TIMEOUT, Box::pin(refresh(provider)))
            .await
            .map_err(|_| Error::Oidc("the provider does not respond".to_owned()))?
            .map_err(|error| Error::Oidc(with_causes(&*error)))?,
    };
    let expires = expiry(&token);
    Ok((token, expires))
}

/// The settings with the latest tokens, unless the file is a pipe or now describes another login.
fn reread(loaded: &Provider) -> Option<Provider> {
    let (path, user) = &loaded.origin;
    let mut config = path.is_file().then(|| Kubeconfig::read(path))?.ok()?;
    let saved = config.users.remove(user)?.auth_provider?;
    let is_same = |key| setting(&saved, key).ok() == setting(loaded, key).ok();
    (is_same("idp-issuer-url") && is_same("client-id")).then_some(saved)
}

fn setting<'a>(provider: &'a Provider, key: &'static str) -> Result<&'a str, Error> {
    let value = provider
        .config
        .as_ref()
        .and_then(|config| config.get(key)?.as_deref());
    value
        .filter(|text| !text.is_empty())
        .ok_or(Error::Invalid(key, "set"))
}

fn expiry(token: &str) -> Option<Timestamp> {
    let claims: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
    #[expect(
        clippy::cast_possible_truncation,
        reason = "fractions of a second do not matter"
    )]
    let seconds = claims.get("exp")?.as_f64()? as i64;
    Timestamp::from_second(seconds.saturating_sub(MARGIN_SECONDS)).ok()
}

async fn refresh(provider: &Provider) -> Result<String, BoxError> {
    let encode = |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    let old = setting(provider, "refresh-token")?;
    let id = encode(setting(provider, "client-id")?);
    let secret = encode(setting(provider, "client-secret").unwrap_or_default());
    let issuer = setting(provider, "idp-issuer-url")?.trim_end_matches('/');
    // Fail before the refresh token is spent.
    let path = &provider.origin.0;
    File::options()
        .append(true)
        .open(path)
        .map_err(|error| Error::of_file(path, error))?;

    let discovery = Request::get(format!("{issuer}/.well-known/openid-configuration")).body(String::new())?;
    let discovery = call(provider, discovery).await?;
    let endpoint = field(&discovery, "token_endpoint")?;
    let post = || Request::post(endpoint).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    let form = format!("grant_type=refresh_token&refresh_token={}", encode(old));
    // Providers take the client's credentials in one of two ways.
    let separator = if secret.is_empty() { "" } else { "&client_secret=" };
    let in_form = post().body(format!("{form}&client_id={id}{separator}{secret}"))?;
    let in_header = post().header(AUTHORIZATION, basic(&id, &secret)?).body(form)?;
    let tokens = match call(provider, in_header).await {
        Ok(tokens) => tokens,
        Err(_) => call(provider, in_form).await?,
    };
    let id_token = field(&tokens, "id_token")?;
    save(provider, id_token, field(&tokens, "refresh_token").unwrap_or(old))?;
    Ok(id_token.to_owned())
}

fn field<'a>(response: &'a Value, name: &str) -> Result<&'a str, String> {
    let text = response
        .get(name)
        .and_then(Value::as_str)
        .filter(|text| !text.is_empty());
    text.ok_or_else(|| format!("the provider's response has no {name}"))
}

async fn call(provider: &Provider, mut request: Request<String>) -> Result<Value, BoxError> {
    let trust = Cluster {
        certificate_authority: setting(provider, "idp-certificate-authority")
            .ok()
            .map(str::to_owned),
        certificate_authority_data: setting(provider, "idp-certificate-authority-data")
            .ok()
            .map(str::to_owned),
        ..Cluster::default()
    };
    let server = Url::of_server(&request.uri().to_string())?;
    let proxy = proxy::choose(&server, None, |name| std::env::var(name).ok())?;
    let (dialer, options) = (Dialer::new(server, proxy, &trust)?, Options::new("drydock"));
    request.headers_mut().extend(dialer.proxy_header()?);
    request.headers_mut().insert(USER_AGENT, options.agent.parse()?);
    let response = dialer.pool(options, None).request(request.map(Into::into));
    let response = response.await?;
    if !response.status().is_success() {
        return Err(format!("the provider responded with {}; log in again", response.status()).into());
    }
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES)
        .collect()
        .await?;
    Ok(serde_json::from_slice(&body.to_bytes())?)
}

/// Rewrites the kubeconfig as kubectl does: under its lock file, and in place, which keeps links, owner and mode.
fn save(provider: &Provider, id_token: &str, refresh_token: &str) -> Result<(), BoxError> {
    let (path, name) = &provider.origin;
    let rewrite = || {
        let mut documents = documents::<Value>(path)?;
        let config = documents
            .iter_mut()
            .filter_map(|document| document.get_mut("users")?.as_array_mut())
            .flatten()
            .find(|user| user.get("name").is_some_and(|one| one == name))
            .and_then(|user| user.pointer_mut("/user/auth-provider/config")?.as_object_mut())
            .ok_or_else(|| Error::NoEntry("user", name.clone()))?;
        config.insert("id-token".to_owned(), id_token.into());
        config.insert("refresh-token".to_owned(), refresh_token.into());
        let texts: Vec<_> = documents
            .iter()
            .map(serde_saphyr::to_string)
            .collect::<Result<_, _>>()?;
        Ok(fs::write(path, texts.join("---\n")).map_err(|error| Error::of_file(path, error))?)
    };
    let lock = path.with_added_extension("lock");
    File::create_new(&lock).map_err(|error| Error::of_file(&lock, error))?;
    let result = rewrite();
    fs::remove_file(lock)?;
    result
}
