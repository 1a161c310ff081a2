//! Access to the *host*: the Kubernetes cluster that this aggregated API server extends.
//!
//! [`Host`] is the interface: [`kube`] implements it over a real kube-apiserver, standalone mode over its own storage, and tests
//! with a fake. A *review* is a `TokenReview` or `SubjectAccessReview` that the host answers.

mod kind_cache;
pub mod kube;
pub mod published;
pub mod request_header;
pub mod reviews;
pub mod trust;

use std::{collections::BTreeMap, sync::Arc};

use futures_util::{FutureExt as _, future::BoxFuture};
use serde_json::Value;
use tokio::sync::watch;

pub use self::kind_cache::{HostKind, KindCache, KindSnapshot, KindVersions};
use self::request_header::RequestHeaderConfig;
pub use self::trust::TrustBundle;
use crate::request::UserInfo;

/// The trusted CAs and the front proxy's settings, from kube-apiserver or from flags. New values apply from the next request, on
/// open connections too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthenticationConfig {
    /// The CAs that sign users' client certificates. If `None`, client certificates do not authenticate users.
    pub client_ca: Option<Arc<TrustBundle>>,
    /// How the front proxy passes a user's identity in headers. If `None`, headers do not authenticate users.
    pub request_header: Option<Arc<RequestHeaderConfig>>,
}

/// Why a call to kube-apiserver failed. A failed review neither allows nor denies, so callers must not treat it as a verdict.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The host responded with an error.
    #[error("kube-apiserver responded with {code}: {message}")]
    Status {
        /// HTTP status.
        code: u16,
        /// The host's error message.
        message: String,
    },
    /// The call timed out, or the task that ran a review panicked.
    #[error("kube-apiserver did not respond in time")]
    Timeout,
    /// A token or access review was not sent to kube-apiserver, because its queue was full or it would have waited too long.
    #[error("too many reviews are waiting for kube-apiserver")]
    Overloaded,
    /// The call failed without an error response, for example because the connection failed or the response could not be decoded.
    #[error("cannot reach kube-apiserver: {0}")]
    Unreachable(#[source] Arc<dyn std::error::Error + Send + Sync>),
    /// The watch cache for the named resource has not synced yet.
    #[error("{0} are not loaded yet")]
    NotSynced(&'static str),
    /// The host's storage is unavailable. In standalone mode, that is this server's own storage.
    #[error("the storage of kube-apiserver is unavailable: {0}")]
    Unavailable(String),
}

/// The outcome of a token review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenVerdict {
    /// The token is valid and belongs to this user.
    Authenticated(Arc<UserInfo>),
    /// The token was not authenticated, and the host gave no reason.
    Unknown,
    /// The token was rejected, with the host's reason.
    Refused(String),
}

/// Asks whether a user may do something.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct AccessReview {
    /// The user, with all groups and extras: the host's authorizers may depend on any of them.
    pub user: Arc<UserInfo>,
    /// What the user wants to do.
    pub attributes: Attributes,
}

/// What an access review asks about: a resource or a non-resource path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Attributes {
    Resource(ResourceAttributes),
    /// A path that is not a resource.
    Path {
        /// The verb. For an HTTP request, this is its method in lower case.
        verb: String,
        /// Decoded path.
        path: String,
    },
}

/// The target of an access review: a whole resource, one object, or the objects that selectors match.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ResourceAttributes {
    /// The verb, such as `get`. Empty for a request whose HTTP method maps to no verb.
    pub verb: String,
    /// API group; empty for core.
    pub group: String,
    /// API version.
    pub version: String,
    /// Plural resource.
    pub resource: String,
    /// Subresource, or empty.
    pub subresource: String,
    /// Namespace, or empty for cluster scope.
    pub namespace: String,
    /// Object name, or empty.
    pub name: String,
    /// The requirements of a field selector, such as that of a list, watch or deletecollection.
    pub field_selector: Vec<SelectorRequirement>,
    /// The requirements of a label selector, such as that of a list, watch or deletecollection.
    pub label_selector: Vec<SelectorRequirement>,
}

/// A resource that the host serves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostResource {
    /// The plural name, as in paths.
    pub plural: String,
    /// Whether its objects are in namespaces.
    pub is_namespaced: bool,
}

/// One requirement of a selector.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SelectorRequirement {
    /// Label key or field path.
    pub key: String,
    /// How the values are compared.
    pub operator: SelectorOperator,
    /// Values; empty for the existence operators.
    pub values: Vec<String>,
}

/// The operator of a selector requirement in an access review.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SelectorOperator {
    /// One of the values.
    In,
    /// None of the values.
    NotIn,
    /// Present.
    Exists,
    /// Absent.
    DoesNotExist,
}

impl SelectorOperator {
    /// The operator as a `SubjectAccessReview` spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::In => "In",
            Self::NotIn => "NotIn",
            Self::Exists => "Exists",
            Self::DoesNotExist => "DoesNotExist",
        }
    }
}

/// The outcome of an [`AccessReview`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessVerdict {
    /// Allowed, with the authorizer's reason.
    Allowed(String),
    /// Denied by an authorizer, with its reason.
    Denied(String),
    /// No authorizer allowed or denied the request, so it is forbidden. With RBAC, the reason is empty unless there was an error.
    ///
    /// See <https://github.com/kubernetes/kubernetes/blob/v1.37.2/plugin/pkg/auth/authorizer/rbac/rbac.go>.
    NoOpinion(String),
}

/// The state of a namespace, which decides whether objects can be created in it. The maps hold the namespace's labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Namespace {
    /// New objects can be created in it.
    Active(Arc<BTreeMap<String, String>>),
    /// It is being deleted, and nothing can be created in it.
    Terminating(Arc<BTreeMap<String, String>>),
    /// It does not exist.
    Missing,
}

impl Namespace {
    /// The namespace's labels; none when it is missing.
    pub fn labels(&self) -> Option<&BTreeMap<String, String>> {
        match self {
            Self::Active(labels) | Self::Terminating(labels) => Some(labels),
            Self::Missing => None,
        }
    }
}

/// The resource through which the host serves a kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedKind {
    /// The plural resource name, as in URL paths.
    pub plural: String,
    /// Whether its objects are in namespaces.
    pub is_namespaced: bool,
}

/// The name and labels of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeMetadata {
    /// Node name.
    pub name: String,
    pub labels: BTreeMap<String, String>,
}

/// A Kubernetes Event about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostEvent {
    /// `apiVersion` of the object.
    pub api_version: String,
    /// `kind` of the object.
    pub kind: String,
    /// The object's namespace. If it is empty, as for a cluster-scoped object, the Event is created in `kube-system`.
    pub namespace: String,
    /// Name of the object.
    pub name: String,
    /// Uid of the object, or empty.
    pub uid: String,
    /// Whether the Event's type is `Warning` instead of `Normal`.
    pub warning: bool,
    /// The Event's reason: one word in `UpperCamelCase`.
    pub reason: String,
    /// The action that was taken.
    pub action: String,
    /// The Event's message.
    pub note: EventNote,
}

/// The message of an Event, cut to the 1024 bytes that kube-apiserver accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventNote(String);

impl From<String> for EventNote {
    fn from(mut note: String) -> Self {
        note.truncate(note.floor_char_boundary(1024));
        note.shrink_to_fit();
        Self(note)
    }
}

impl std::ops::Deref for EventNote {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl HostEvent {
    /// An Event about this server itself. Its `regarding` object is the `APIService` of our newest API version, which every
    /// installation in a cluster has.
    pub(crate) fn about_server(warning: bool, reason: &str, action: &str, note: String) -> Self {
        Self {
            api_version: "apiregistration.k8s.io/v1".to_owned(),
            kind: "APIService".to_owned(),
            namespace: String::new(),
            name: drydock_machinery::names::API_SERVICE.to_owned(),
            uid: String::new(),
            warning,
            reason: reason.to_owned(),
            action: action.to_owned(),
            note: note.into(),
        }
    }
}

/// The cluster that this server belongs to.
///
/// An implementation must limit the time of its calls to kube-apiserver. It need not cache reviews, because [`reviews::Reviews`]
/// does that.
pub trait Host: Send + Sync + 'static {
    /// The authentication settings and their changes.
    fn authentication(&self) -> watch::Receiver<Arc<AuthenticationConfig>>;

    /// Asks which user a bearer token belongs to. The token must not be logged or stored.
    fn review_token<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<TokenVerdict, HostError>>;

    /// Asks whether a user may do something.
    fn review_access<'a>(
        &'a self,
        review: &'a AccessReview,
    ) -> BoxFuture<'a, Result<AccessVerdict, HostError>>;

    /// Whether the host can list all that its authorizers allow this server. If it can, it has no webhook authorizer.
    fn has_complete_rules(&self) -> BoxFuture<'_, Result<bool, HostError>> {
        std::future::ready(Ok(false)).boxed()
    }

    /// Looks up the state of a namespace. Must also find a namespace that was created so recently that a cache would miss it.
    fn namespace<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Namespace, HostError>>;

    /// The UID of a namespace, from the cache; `None` if the cache lacks the namespace.
    ///
    /// Callers compare it with a UID that they stored earlier, for example to detect that the namespace was deleted and recreated
    /// while Kubernetes could not reach this server. That cannot happen in standalone mode, which always returns `None`.
    fn namespace_uid(&self, _name: &str) -> Option<String> {
        None
    }

    /// Reads the current pod, including fields that this server does not know; `None` if the pod does not exist.
    fn pod<'a>(
        &'a self,
        namespace: &'a str,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Option<Value>, HostError>>;

    /// The name and labels of every node. Fails if the node cache has not synced, instead of returning a partial list.
    fn nodes(&self) -> BoxFuture<'_, Result<Arc<[NodeMetadata]>, HostError>>;

    /// The versions of an API group that the host serves itself, without an aggregated API server.
    fn served_locally<'a>(&'a self, group: &'a str) -> BoxFuture<'a, Result<Vec<String>, HostError>>;

    /// The API resources through which the host serves a kind. Empty if the host does not serve the kind in this version, and
    /// always in standalone mode.
    fn resources_of<'a>(
        &'a self,
        _api_version: &'a str,
        _kind: &'a str,
    ) -> BoxFuture<'a, Result<Vec<HostResource>, HostError>> {
        std::future::ready(Ok(Vec::new())).boxed()
    }

    /// Records a Kubernetes Event in the background. This is best effort: the Event may be dropped, and no request waits for it.
    fn record_event(&self, event: HostEvent);

    /// Whether the namespace and node caches have synced, and no watch loop has failed. Part of the readiness check
    /// `informer-sync`.
    fn is_synced(&self) -> bool;

    /// The plural and scope of a kind; `None` if the host does not serve the kind in this version, and always in standalone mode.
    fn served_kind<'a>(
        &'a self,
        _group: &'a str,
        _version: &'a str,
        _kind: &'a str,
    ) -> BoxFuture<'a, Result<Option<ServedKind>, HostError>> {
        std::future::ready(Ok(None)).boxed()
    }

    /// Reads an object without a cache, in the kind's preferred version. The namespace is empty for cluster-scoped kinds.
    ///
    /// Returns `None` if the object does not exist, and always in standalone mode.
    fn read<'a>(
        &'a self,
        _kind: &'a HostKind,
        _namespace: &'a str,
        _name: &'a str,
    ) -> BoxFuture<'a, Result<Option<Value>, HostError>> {
        std::future::ready(Ok(None)).boxed()
    }

    /// Returns a new cache of a kind's objects, which a watch keeps up to date until the cache is dropped. `None` if the host
    /// supports no such caches, as in standalone mode.
    fn follow(&self, _kind: HostKind) -> Option<Arc<KindCache>> {
        None
    }

    /// Completes when a watch loop has ended because of a bug. Only a restart of the server recovers from that.
    fn failed(&self) -> BoxFuture<'_, ()> {
        std::future::pending().boxed()
    }
}
