//! Finds a program's configuration in files and the environment, and makes clients from it.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use drydock_machinery::clock::{Clock, SystemClock};
use http::header::USER_AGENT;
use http::uri::PathAndQuery;
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::Incoming;
use kube::client::middleware::{BaseUriLayer, ExtraHeadersLayer};
use kube::client::{Body, ClientBuilder, ConfigExt as _};
use tower::util::BoxService;
use tower::{BoxError, ServiceBuilder};

use crate::credentials::Credentials;
use crate::dial::Dialer;
use crate::kubeconfig::Kubeconfig;
use crate::select::{Selection, select};
use crate::transport::Transport;
use crate::url::Url;
use crate::{Cluster, Error, Options, Overrides, User, proxy};

type Service = BoxService<Request<Body>, Response<Incoming>, BoxError>;

/// A server, the route to it, and the credentials that all its clients share.
#[derive(Clone)]
pub struct Target {
    dialer: Arc<Dialer>,
    credentials: Arc<Credentials>,
    headers: ExtraHeadersLayer,
    base: Uri,
    namespace: String,
    context: Option<String>,
    allows_compression: bool,
}

impl Target {
    /// For a service: the current context of this file, else the pod's service account.
    ///
    /// # Errors
    /// The configuration or its first credential is unusable. The server is not contacted.
    pub async fn load(kubeconfig: Option<&Path>) -> Result<Self, Error> {
        let selection = match kubeconfig {
            Some(path) => select(Kubeconfig::read(path)?, Overrides::default(), None)?,
            None => service_account()?,
        };
        // Audit webhooks may take a token over plain HTTP, but a forgotten scheme must not expose one.
        let is_explicit = selection
            .cluster
            .server
            .as_ref()
            .is_some_and(|url| url.starts_with("http://"));
        Box::pin(Self::new(selection, is_explicit, Arc::new(SystemClock))).await
    }

    /// For a command: this file, else `KUBECONFIG`, else `~/.kube/config`, else the pod's service account.
    pub async fn like_kubectl(kubeconfig: Option<&Path>, flags: Overrides) -> Result<Self, Error> {
        let mut paths = Vec::new();
        let config = if let Some(path) = kubeconfig.filter(|path| !path.as_os_str().is_empty()) {
            Kubeconfig::read(path)?
        } else {
            paths = default_paths();
            let has_server = flags.cluster.server.as_ref().is_some_and(|url| !url.is_empty());
            match Kubeconfig::merged(&paths) {
                Err(_) if has_server => Kubeconfig::default(),
                merged => merged?,
            }
        };
        let pod = service_account().ok().map(|pod| Selection {
            namespace: variable("POD_NAMESPACE").or(pod.namespace),
            ..pod
        });
        let selection = match (
            select(config, flags, pod),
            paths.into_iter().find(|path| !path.exists()),
        ) {
            (Err(Error::NoServer), Some(missing)) => return Err(Error::NoFile(missing)),
            (selection, _) => selection?,
        };
        Box::pin(Self::new(selection, false, Arc::new(SystemClock))).await
    }

    pub(crate) async fn new(
        selection: Selection,
        allows_plaintext_credentials: bool,
        clock: Arc<dyn Clock>,
    ) -> Result<Self, Error> {
        let Selection {
            cluster,
            mut user,
            namespace,
            context,
            is_in_cluster,
        } = selection;
        let server = server_url(&cluster)?;
        // Proxy variables are injected into pods for traffic that leaves the cluster.
        let environment = |name: &str| variable(name).filter(|_| !is_in_cluster);
        let proxy = proxy::choose(&server, cluster.proxy_url.as_deref(), environment)?;
        let dialer = Dialer::new(server.clone(), proxy, &cluster)?;
        let headers = headers(&dialer, &user)?;
        if !server.is_https() && !allows_plaintext_credentials {
            user = User::default();
        }
        if !user.has_authorization() {
            (user.username, user.password) = server.login.unzip();
        }
        Ok(Self {
            dialer,
            allows_compression: cluster.disable_compression != Some(true),
            credentials: Credentials::load(user, cluster, clock).await?,
            headers,
            base: server.uri,
            namespace: namespace.unwrap_or_else(|| "default".to_owned()),
            context,
        })
    }

    /// The name of the kubeconfig's context, if one is in use.
    pub fn context(&self) -> Option<&str> {
        self.context.as_deref()
    }

    /// For a webhook, whose URL is no prefix: removes the path and query from the URL, and returns them.
    pub fn take_path(&mut self) -> PathAndQuery {
        let root = || PathAndQuery::from_static("/");
        let mut parts = self.base.clone().into_parts();
        let path = parts.path_and_query.replace(root());
        self.base = Uri::from_parts(parts).unwrap_or_else(|_| self.dialer.server.origin.clone());
        path.unwrap_or_else(root)
    }

    /// The same server and credential, impersonating this user instead of any other.
    ///
    /// # Errors
    /// The name has a control character.
    pub fn impersonating(&self, name: &str) -> Result<Self, Error> {
        let user = User {
            r#as: Some(name.to_owned()),
            ..User::default()
        };
        Ok(Self {
            headers: headers(&self.dialer, &user)?,
            ..self.clone()
        })
    }

    /// False with `disable-compression`. Asking for compressed responses is up to the caller.
    pub const fn allows_compression(&self) -> bool {
        self.allows_compression
    }

    /// Whether calls are waiting for a new credential.
    pub fn is_logging_in(&self) -> bool {
        self.credentials.is_renewing()
    }

    /// Whether the server's address accepts a connection in time, through the proxy if there is one.
    pub async fn accepts_connections(&self, timeout: Duration) -> bool {
        self.dialer.accepts_connections(timeout).await
    }

    /// A client with connections of its own. Deadlines, and retries after 429 or 5xx, are up to the caller.
    pub fn client(&self, options: Options) -> kube::Client {
        self.builder(options).build()
    }

    /// [`Self::client`], open for further layers.
    pub fn builder(&self, options: Options) -> ClientBuilder<Service> {
        let transport = Transport::new(Arc::clone(&self.dialer), Arc::clone(&self.credentials), options);
        let agent = HeaderValue::from_static(options.agent);
        let service = ServiceBuilder::new()
            .layer(BaseUriLayer::new(self.base.clone()))
            .layer(self.headers.clone())
            .service_fn(move |mut request: Request<Body>| {
                request.headers_mut().insert(USER_AGENT, agent.clone());
                Arc::clone(&transport).send(request)
            });
        ClientBuilder::new(BoxService::new(service), &self.namespace)
    }
}

/// `HOST:PORT` means HTTPS if the cluster has TLS settings.
fn server_url(cluster: &Cluster) -> Result<Url, Error> {
    let text = cluster.server.as_deref().unwrap_or_default();
    if !text.contains("://") && (cluster.insecure_skip_tls_verify == Some(true) || cluster.ca()?.is_some()) {
        return Url::of_server(&format!("https://{text}"));
    }
    Url::of_server(text)
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn default_paths() -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        std::env::split_paths(&std::env::var_os("KUBECONFIG").unwrap_or_default()).collect();
    paths.retain(|path| !path.as_os_str().is_empty());
    if paths.is_empty() {
        paths.extend(std::env::home_dir().map(|home| home.join(".kube/config")));
        // The home directory of a pod may be unreadable.
        paths.retain(|path| path.exists());
    }
    paths
}

fn service_account() -> Result<Selection, Error> {
    let config = kube::Config::incluster().map_err(|error| Error::NotInPod(Box::new(error)))?;
    let mut pod = Selection {
        namespace: Some(config.default_namespace.trim().to_owned()),
        is_in_cluster: true,
        ..Selection::default()
    };
    pod.cluster.server = Some(config.cluster_url.to_string());
    pod.cluster.certificate_authority = config.root_cert_file.map(|path| path.display().to_string());
    pod.user.token_file = config.auth_info.token_file;
    Ok(pod)
}

/// The headers for impersonation and for the proxy.
fn headers(dialer: &Dialer, user: &User) -> Result<ExtraHeadersLayer, Error> {
    let mut config = kube::Config::new(Uri::default());
    config.headers.extend(dialer.proxy_header()?);
    config.auth_info = kube::config::AuthInfo {
        impersonate: user.r#as.clone(),
        impersonate_uid: user.as_uid.clone(),
        impersonate_groups: user.as_groups.clone(),
        impersonate_user_extra: user
            .as_user_extra
            .clone()
            .map(|extra| extra.into_iter().collect()),
        ..Default::default()
    };
    config
        .extra_headers_layer()
        .map_err(|_| Error::Invalid("the impersonated identity", "free of control characters"))
}
