//! Caches the results of the `TokenReview` and `SubjectAccessReview` calls that this server makes to kube-apiserver (the *host*).
//!
//! Results are cached for 10 s by default. Errors, rejected tokens and access reviews with very long attributes are not cached.
//! Identical concurrent reviews share one call, which continues if a caller is canceled.
//!
//! One cached *review of all names* can replace the access reviews of many objects. It names an object that no role lists, so
//! only a permission for all objects allows it. It is tried first if kube-apiserver has no webhook authorizer ([`authorizers`]),
//! and always for [bulk users](Reviews::with_bulk_users) and [proxied requests](Reviews::access_of_proxied).
//!
//! Cache keys are HMACs of the token or review, so a key has the same size however many groups or extras the user has. [`pools`]
//! limits the calls to kube-apiserver.

mod authorizers;
mod pools;

use std::{
    collections::{HashMap, VecDeque},
    future::Future,
    hash::Hash,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use aws_lc_rs::hmac;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use self::{authorizers::Authorizers, pools::ReviewPool};
use super::{AccessReview, AccessVerdict, Attributes, Host, HostError, TokenVerdict};
use crate::telemetry::spans::with_trace_context;

/// The timeout of one review's call to kube-apiserver, including its wait in the [`ReviewPool`] and its retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The most results that each cache holds. There is one cache for token reviews, and one for access reviews.
const CAPACITY: usize = 8192;
/// An access review is not cached if the attributes that the client chose, such as the path or the name, have this many bytes or
/// more, as counted by [`caller_chosen_bytes`].
const UNCACHED_BYTES: usize = 10_000;
/// The verbs for which a permission on all objects may replace a review by name. A review of another verb, such as
/// `impersonate` or `unsafe-delete-ignore-read-errors`, is sent as the caller wrote it.
///
/// `create` is listed because its review can have a name too, such as when a server-side apply creates the object.
const VERBS: [&str; 6] = ["create", "get", "update", "patch", "delete", "coordinate"];
/// How the reason begins if RBAC has allowed a request:
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/plugin/pkg/auth/authorizer/rbac/rbac.go>.
const RBAC_REASON: &str = "RBAC: allowed by";
/// How the name in a review of all names begins, for those who read audit logs.
pub(crate) const ANY_NAME_PREFIX: &str = "drydock-any-name-";

/// How long reviews are cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReviewTtls {
    /// The TTL of a review that authenticated its token.
    pub token: Duration,
    /// The TTL of an access review that allowed the request.
    pub authorized: Duration,
    /// The TTL of an access review that did not allow the request.
    pub unauthorized: Duration,
}

impl Default for ReviewTtls {
    fn default() -> Self {
        let ten = Duration::from_secs(10);
        Self {
            token: ten,
            authorized: ten,
            unauthorized: ten,
        }
    }
}

/// Where the result of a review came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReviewSource {
    Cache,
    /// A call to kube-apiserver.
    Host,
}

/// Token and access reviews by kube-apiserver, with their results cached.
pub struct Reviews {
    host: Arc<dyn Host>,
    ttls: ReviewTtls,
    key: hmac::Key,
    tokens: Arc<ReviewCache<Digest, TokenVerdict>>,
    access: Arc<ReviewCache<Digest, AccessVerdict>>,
    bulk_users: Vec<String>,
    every_name: bool,
    /// The name in a review of all names. It is random, and not empty, because `resourceNames` can list the empty name too.
    any_name: String,
    authorizers: Arc<Authorizers>,
    token_pool: Arc<ReviewPool>,
    user_pool: Arc<ReviewPool>,
    anonymous_pool: Arc<ReviewPool>,
}

impl Reviews {
    /// Creates empty caches for the reviews that `host` answers.
    ///
    /// # Errors
    /// The operating system provided no random bytes.
    pub fn new(host: Arc<dyn Host>, ttls: ReviewTtls) -> Result<Self, aws_lc_rs::error::Unspecified> {
        let random = aws_lc_rs::rand::SystemRandom::new();
        let mut suffix = [0; 16];
        aws_lc_rs::rand::fill(&mut suffix)?;
        Ok(Self {
            any_name: format!("{ANY_NAME_PREFIX}{:032x}", u128::from_le_bytes(suffix)),
            authorizers: Authorizers::new(Arc::clone(&host), ttls.authorized),
            host,
            ttls,
            key: hmac::Key::generate(hmac::HMAC_SHA256, &random)?,
            tokens: Arc::default(),
            access: Arc::default(),
            bulk_users: Vec::new(),
            every_name: false,
            token_pool: ReviewPool::new(pools::TOKENS),
            user_pool: ReviewPool::new(pools::USERS),
            anonymous_pool: ReviewPool::new(pools::ANONYMOUS),
        })
    }

    /// The host behind the caches.
    pub fn host(&self) -> &Arc<dyn Host> {
        &self.host
    }

    /// Sets the *bulk users*, for whom a review of all names replaces a review by name even if kube-apiserver has a webhook
    /// authorizer.
    ///
    /// One cached review per verb then covers all objects of the resource in a namespace, which saves many reviews during a
    /// drain. The cost is that if such a user has the permission on all objects, this server ignores an authorizer's denial for
    /// a single object.
    #[must_use]
    pub fn with_bulk_users(self, bulk_users: Vec<String>) -> Self {
        Self { bulk_users, ..self }
    }

    /// If `every_name` is true, a review that names an object is always sent with that name.
    #[must_use]
    pub fn reviewing_every_name(self, every_name: bool) -> Self {
        Self { every_name, ..self }
    }

    /// Finds out which user a bearer token belongs to. Only the results for valid tokens are cached. A new review counts against the
    /// limit of the `client` that causes it.
    ///
    /// # Errors
    /// The call to kube-apiserver failed, or too many reviews are waiting.
    pub async fn token(
        &self,
        token: &str,
        client: IpAddr,
    ) -> (Result<TokenVerdict, Arc<HostError>>, ReviewSource) {
        let key = digest(&hmac::sign(&self.key, token.as_bytes()));
        let ttl = self.ttls.token;
        let (host, pool) = (Arc::clone(&self.host), Arc::clone(&self.token_pool));
        let owned = token.to_owned();
        let call = with_trace_context(async move {
            let _call = pool.acquire(&client.to_string()).await?;
            host.review_token(&owned).await
        });
        self.tokens
            .get_or_call(
                &key,
                || key,
                call,
                move |verdict| matches!(verdict, TokenVerdict::Authenticated(_)).then_some(ttl),
            )
            .await
    }

    /// Whether kube-apiserver's authorizers allow a user to do something.
    ///
    /// # Errors
    /// The call to kube-apiserver failed, or too many reviews are waiting. The caller must not treat that as a verdict.
    pub async fn access(
        &self,
        review: &AccessReview,
    ) -> (Result<AccessVerdict, Arc<HostError>>, ReviewSource) {
        self.access_of(review, self.bulk_users.contains(&review.user.name))
            .await
    }

    /// Like [`Self::access`], but treats any user as a [bulk user](Self::with_bulk_users).
    ///
    /// Call this only with the user, verb and object of a request that kube-apiserver's aggregator (the front proxy) has
    /// forwarded.
    ///
    /// kube-apiserver has already authorized that request for the named object, because its [proxy] runs inside its
    /// [handler chain] and forwards the method and the path unchanged. A denial for that one object would have stopped the
    /// request there, so a permission for all objects suffices here.
    ///
    /// [proxy]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kube-aggregator/pkg/apiserver/handler_proxy.go
    /// [handler chain]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/server/config.go
    pub async fn access_of_proxied(
        &self,
        review: &AccessReview,
    ) -> (Result<AccessVerdict, Arc<HostError>>, ReviewSource) {
        self.access_of(review, true).await
    }

    async fn access_of(
        &self,
        review: &AccessReview,
        ignores_webhooks: bool,
    ) -> (Result<AccessVerdict, Arc<HostError>>, ReviewSource) {
        if !self.every_name
            && is_about_one_object(review)
            && (ignores_webhooks || self.authorizers.are_built_in())
        {
            let (verdict, source) = self.access_exactly(&self.of_all_names(review)).await;
            // What is known about the authorizers may have expired during the review. And the verdict may come from a webhook
            // that was just added or removed, whose permission for one name says nothing about another.
            if let Ok(AccessVerdict::Allowed(reason)) = &verdict
                && (ignores_webhooks || (reason.starts_with(RBAC_REASON) && self.authorizers.are_built_in()))
            {
                return (verdict, source);
            }
        }
        self.access_exactly(review).await
    }

    /// The same review for an object that no role lists.
    pub(crate) fn of_all_names(&self, review: &AccessReview) -> AccessReview {
        let mut review = review.clone();
        if let Attributes::Resource(attributes) = &mut review.attributes {
            attributes.name.clone_from(&self.any_name);
        }
        review
    }

    async fn access_exactly(
        &self,
        review: &AccessReview,
    ) -> (Result<AccessVerdict, Arc<HostError>>, ReviewSource) {
        let (authorized, unauthorized) = (self.ttls.authorized, self.ttls.unauthorized);
        let keep = caller_chosen_bytes(&review.attributes) < UNCACHED_BYTES;
        let pool = if review.user.is_anonymous() {
            &self.anonymous_pool
        } else {
            &self.user_pool
        };
        let (host, pool) = (Arc::clone(&self.host), Arc::clone(pool));
        let owned = review.clone();
        let call = with_trace_context(async move {
            let _call = pool.acquire(&owned.user.name).await?;
            host.review_access(&owned).await
        });
        let ttl = move |verdict: &AccessVerdict| {
            keep.then_some(match verdict {
                AccessVerdict::Allowed(_) => authorized,
                AccessVerdict::Denied(_) | AccessVerdict::NoOpinion(_) => unauthorized,
            })
        };
        let key = review_digest(&self.key, review);
        self.access.get_or_call(&key, || key, call, ttl).await
    }
}

/// Whether the review names an object, and has one of the [`VERBS`].
fn is_about_one_object(review: &AccessReview) -> bool {
    matches!(&review.attributes, Attributes::Resource(r) if !r.name.is_empty() && VERBS.contains(&r.verb.as_str()))
}

/// An HMAC-SHA256, used as a cache key.
type Digest = [u8; 32];

fn digest(tag: &hmac::Tag) -> Digest {
    let mut digest = [0; 32];
    // Copy without a length check: an HMAC-SHA256 tag has 32 bytes, and a shorter one would only make the digest less unique.
    for (to, from) in digest.iter_mut().zip(tag.as_ref()) {
        *to = *from;
    }
    digest
}

/// The cache key of an access review: an HMAC of its user and its attributes. The order of the user's groups does not matter.
fn review_digest(key: &hmac::Key, review: &AccessReview) -> Digest {
    let mut context = hmac::Context::with_key(key);
    // Prefix each string and each list with its length, so that different reviews never hash the same bytes.
    let mut list = |texts: &[&str]| {
        context.update(&texts.len().to_le_bytes());
        for text in texts {
            context.update(&text.len().to_le_bytes());
            context.update(text.as_bytes());
        }
    };
    let user = &review.user;
    list(&[&user.name, &user.uid]);
    let mut groups: Vec<&str> = user.groups.iter().map(String::as_str).collect();
    groups.sort_unstable();
    list(&groups);
    list(&user.extra.keys().map(String::as_str).collect::<Vec<_>>());
    for values in user.extra.values() {
        list(&values.iter().map(String::as_str).collect::<Vec<_>>());
    }
    match &review.attributes {
        Attributes::Path { verb, path } => list(&[verb, path]),
        Attributes::Resource(r) => {
            let parts = [
                &r.verb,
                &r.group,
                &r.version,
                &r.resource,
                &r.subresource,
                &r.namespace,
                &r.name,
            ];
            list(&parts.map(String::as_str));
            for selector in [&r.field_selector, &r.label_selector] {
                list(&selector.iter().map(|term| term.key.as_str()).collect::<Vec<_>>());
                for term in selector {
                    list(&[term.operator.as_str()]);
                    list(&term.values.iter().map(String::as_str).collect::<Vec<_>>());
                }
            }
        }
    }
    digest(&context.sign())
}

fn caller_chosen_bytes(attributes: &Attributes) -> usize {
    match attributes {
        Attributes::Path { verb, path } => verb.len() + path.len(),
        Attributes::Resource(r) => {
            // Count an attribute twice if it is part of the request path. That approximates Kubernetes' webhook authorizer, which
            // counts both those attributes and the path:
            // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/plugin/pkg/authorizer/webhook/webhook.go>.
            2 * (r.namespace.len() + r.group.len() + r.version.len() + r.resource.len())
                + 2 * (r.subresource.len() + r.name.len())
                + r.verb.len()
        }
    }
}

type Shared<V> = Result<V, Arc<HostError>>;

struct ReviewCache<K, V> {
    state: Mutex<State<K, V>>,
    capacity: usize,
}

struct State<K, V> {
    entries: HashMap<K, Entry<V>>,
    /// The expiry and key of each cached review, in insertion order. That is the order of expiry if all TTLs are equal.
    by_expiry: VecDeque<(Instant, K)>,
}

enum Entry<V> {
    Cached { value: V, until: Instant },
    InFlight(watch::Receiver<Option<Shared<V>>>),
}

impl<K, V> Default for ReviewCache<K, V> {
    fn default() -> Self {
        Self {
            state: Mutex::new(State {
                entries: HashMap::new(),
                by_expiry: VecDeque::new(),
            }),
            capacity: CAPACITY,
        }
    }
}

impl<K, V> ReviewCache<K, V>
where
    K: Eq + Hash + Clone + Send + 'static,
    V: Clone + Send + Sync + 'static,
{
    fn lock(&self) -> MutexGuard<'_, State<K, V>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the cached result for `key`, or joins a call in flight, or starts `call`. `ttl` says how long a new result is
    /// cached; `None` means that it is not cached.
    async fn get_or_call(
        self: &Arc<Self>,
        key: &K,
        owned_key: impl FnOnce() -> K,
        call: impl Future<Output = Result<V, HostError>> + Send + 'static,
        ttl: impl Fn(&V) -> Option<Duration> + Send + 'static,
    ) -> (Shared<V>, ReviewSource) {
        let mut result = {
            let mut state = self.lock();
            let running = match state.entries.get(key) {
                Some(Entry::Cached { value, until }) if *until > Instant::now() => {
                    return (Ok(value.clone()), ReviewSource::Cache);
                }
                // Join the call in flight, unless its task has panicked, which closes the channel. In that case, start a new
                // call.
                Some(Entry::InFlight(result)) if result.has_changed().is_ok() => Some(result.clone()),
                _ => None,
            };
            running.unwrap_or_else(|| {
                let (sender, result) = watch::channel(None);
                let key = owned_key();
                state.entries.insert(key.clone(), Entry::InFlight(result.clone()));
                tokio::spawn(Arc::clone(self).run(key, call, ttl, sender));
                result
            })
        };
        let result = match result.wait_for(Option::is_some).await {
            Ok(result) => result
                .clone()
                .unwrap_or_else(|| Err(Arc::new(HostError::Timeout))),
            Err(_) => Err(Arc::new(HostError::Timeout)),
        };
        (result, ReviewSource::Host)
    }

    async fn run(
        self: Arc<Self>,
        key: K,
        call: impl Future<Output = Result<V, HostError>> + Send,
        ttl: impl Fn(&V) -> Option<Duration>,
        sender: watch::Sender<Option<Shared<V>>>,
    ) {
        let result = timeout(CALL_TIMEOUT, call)
            .await
            .unwrap_or(Err(HostError::Timeout))
            .map_err(Arc::new);
        match result
            .as_ref()
            .ok()
            .and_then(|value| ttl(value).map(|ttl| (value.clone(), ttl)))
        {
            Some((value, ttl)) => self.insert(key, value, ttl),
            None => {
                self.lock().entries.remove(&key);
            }
        }
        sender.send_replace(Some(result));
    }

    fn insert(&self, key: K, value: V, ttl: Duration) {
        let now = Instant::now();
        let until = now + ttl;
        let mut state = self.lock();
        state.entries.insert(key.clone(), Entry::Cached { value, until });
        state.by_expiry.push_back((until, key));
        while state.by_expiry.front().is_some_and(|(until, _)| *until <= now)
            || state.by_expiry.len() > self.capacity
        {
            let Some((expired, key)) = state.by_expiry.pop_front() else {
                break;
            };
            if matches!(state.entries.get(&key), Some(Entry::Cached { until, .. }) if *until == expired) {
                state.entries.remove(&key);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    mod authorizers;

    use std::assert_matches;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::fixtures::FakeHost;
    use crate::host::{AuthenticationConfig, ResourceAttributes, SelectorOperator, SelectorRequirement};
    use crate::request::UserInfo;

    const TTL: Duration = Duration::from_secs(10);

    fn patch_of(name: &str) -> AccessReview {
        right_to("patch", name)
    }

    fn right_to(verb: &str, name: &str) -> AccessReview {
        AccessReview {
            user: Arc::new(UserInfo {
                name: "controller".to_owned(),
                ..UserInfo::default()
            }),
            attributes: Attributes::Resource(ResourceAttributes {
                verb: verb.to_owned(),
                resource: "evictionrequests".to_owned(),
                namespace: "shop".to_owned(),
                name: name.to_owned(),
                ..ResourceAttributes::default()
            }),
        }
    }

    /// Reviews a patch of each of `count` objects, and asserts that all are allowed. Returns how many calls the host received.
    async fn calls_for(reviews: &Reviews, host: &FakeHost, prefix: &str, count: usize) -> usize {
        let before = host.access_reviews.load(Ordering::Relaxed);
        for number in 0..count {
            let (verdict, _) = reviews.access(&patch_of(&format!("{prefix}-{number}"))).await;
            assert_matches!(verdict, Ok(AccessVerdict::Allowed(_)));
        }
        host.access_reviews.load(Ordering::Relaxed) - before
    }

    #[tokio::test(start_paused = true)]
    async fn a_right_for_many_objects_is_reviewed_once_for_all() {
        let host = FakeHost::new(AuthenticationConfig::default());
        let reviews = with_bulk_user(&host, "controller");
        assert_eq!(calls_for(&reviews, &host, "a", 100).await, 1);
        // The cached review for all objects expires after the same TTL as any other review.
        tokio::time::advance(TTL).await;
        assert_eq!(calls_for(&reviews, &host, "b", 100).await, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn rights_to_create_are_reviewed_for_all_and_those_to_impersonate_never() {
        let host = FakeHost::new(AuthenticationConfig::default());
        let reviews = with_bulk_user(&host, "controller");
        for (verb, expected) in [("create", 1), ("coordinate", 1), ("impersonate", 100)] {
            let before = host.access_reviews.load(Ordering::Relaxed);
            for number in 0..100 {
                let (verdict, _) = reviews.access(&right_to(verb, &number.to_string())).await;
                assert_matches!(verdict, Ok(AccessVerdict::Allowed(_)));
            }
            let calls = host.access_reviews.load(Ordering::Relaxed) - before;
            assert_eq!(calls, expected, "{verb}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_right_for_single_objects_stays_one_for_single_objects() {
        let host = FakeHost::new(AuthenticationConfig::default());
        host.decide_by(|review| match &review.attributes {
            Attributes::Resource(resource) if resource.name.starts_with("mine") => {
                Ok(AccessVerdict::Allowed(String::new()))
            }
            _ => Ok(AccessVerdict::NoOpinion(String::new())),
        });
        let reviews = with_bulk_user(&host, "controller");
        assert_eq!(calls_for(&reviews, &host, "mine", 100).await, 101);
        let (verdict, _) = reviews.access(&patch_of("theirs")).await;
        assert_matches!(verdict, Ok(AccessVerdict::NoOpinion(_)));
    }

    fn with_bulk_user(host: &Arc<FakeHost>, user: &str) -> Reviews {
        let reviews = Reviews::new(Arc::clone(host) as _, ReviewTtls::default()).unwrap();
        reviews.with_bulk_users(vec![user.to_owned()])
    }

    #[tokio::test(start_paused = true)]
    async fn a_denial_by_name_holds_for_other_users_however_many_objects_they_write() {
        let host = FakeHost::new(AuthenticationConfig::default());
        host.decide_by(|review| match &review.attributes {
            Attributes::Resource(resource) if resource.name == "protected" => {
                Ok(AccessVerdict::Denied(String::new()))
            }
            _ => Ok(AccessVerdict::Allowed(String::new())),
        });
        let reviews = with_bulk_user(&host, "another");
        assert_eq!(calls_for(&reviews, &host, "a", 100).await, 100);
        let (verdict, _) = reviews.access(&patch_of("protected")).await;
        assert_matches!(verdict, Ok(AccessVerdict::Denied(_)));
    }

    #[tokio::test(start_paused = true)]
    async fn reviewing_every_name_covers_bulk_users_and_proxied_requests() {
        let host = FakeHost::new(AuthenticationConfig::default());
        host.decide_by(|review| match &review.attributes {
            Attributes::Resource(resource) if resource.name != "protected" => {
                Ok(AccessVerdict::Allowed(String::new()))
            }
            _ => Ok(AccessVerdict::Denied(String::new())),
        });
        for every_name in [false, true] {
            let reviews = with_bulk_user(&host, "controller").reviewing_every_name(every_name);
            let review = patch_of("protected");
            for (verdict, _) in [
                reviews.access(&review).await,
                reviews.access_of_proxied(&review).await,
            ] {
                assert_eq!(matches!(verdict, Ok(AccessVerdict::Denied(_))), every_name);
            }
        }
    }

    struct Counted {
        cache: Arc<ReviewCache<String, u32>>,
        calls: Arc<AtomicUsize>,
    }

    impl Counted {
        fn new(capacity: usize) -> Self {
            let cache = ReviewCache {
                capacity,
                ..ReviewCache::default()
            };
            Self {
                cache: Arc::new(cache),
                calls: Arc::default(),
            }
        }

        async fn review(&self, key: &str, result: Result<u32, HostError>) -> Result<u32, String> {
            let calls = Arc::clone(&self.calls);
            let call = async move {
                tokio::task::yield_now().await;
                calls.fetch_add(1, Ordering::Relaxed);
                result
            };
            let key = key.to_owned();
            let (result, _) = self
                .cache
                .get_or_call(&key, || key.clone(), call, |_| Some(TTL))
                .await;
            result.map_err(|error| error.to_string())
        }

        fn calls(&self) -> usize {
            self.calls.load(Ordering::Relaxed)
        }
    }

    fn digest_of(change: impl FnOnce(&mut UserInfo, &mut ResourceAttributes)) -> Digest {
        let mut user = UserInfo {
            name: "a".to_owned(),
            groups: vec!["g".to_owned(), "h".to_owned()],
            ..UserInfo::default()
        };
        user.extra.insert("k".to_owned(), vec!["v".to_owned()]);
        let mut resource = ResourceAttributes {
            verb: "get".to_owned(),
            ..ResourceAttributes::default()
        };
        change(&mut user, &mut resource);
        let review = AccessReview {
            user: Arc::new(user),
            attributes: Attributes::Resource(resource),
        };
        review_digest(&hmac::Key::new(hmac::HMAC_SHA256, &[7; 32]), &review)
    }

    #[test]
    fn reviews_that_differ_have_different_keys() {
        let term = |key: &str, values: &[&str]| SelectorRequirement {
            key: key.to_owned(),
            operator: SelectorOperator::In,
            values: values.iter().map(|value| (*value).to_owned()).collect(),
        };
        let keys = [
            digest_of(|_, _| {}),
            digest_of(|user, _| user.name = "b".to_owned()),
            digest_of(|user, _| user.uid = "a".to_owned()),
            digest_of(|user, _| user.groups = vec!["gh".to_owned()]),
            digest_of(|user, _| user.groups.clear()),
            digest_of(|user, _| user.extra.clear()),
            digest_of(|user, _| user.extra.entry("k".to_owned()).or_default().push(String::new())),
            digest_of(|user, _| user.extra.entry("l".to_owned()).or_default().push("v".to_owned())),
            digest_of(|_, r| r.verb = "list".to_owned()),
            digest_of(|_, r| r.resource = "r".to_owned()),
            digest_of(|_, r| r.subresource = "r".to_owned()),
            digest_of(|_, r| r.name = "r".to_owned()),
            digest_of(|_, r| r.namespace = "r".to_owned()),
            digest_of(|_, r| r.field_selector = vec![term("x", &["y"])]),
            digest_of(|_, r| r.label_selector = vec![term("x", &["y"])]),
            digest_of(|_, r| r.label_selector = vec![term("x", &["y", "z"])]),
            digest_of(|_, r| r.label_selector = vec![term("x", &["y"]), term("z", &[])]),
        ];
        let different: std::collections::BTreeSet<_> = keys.iter().collect();
        assert_eq!(different.len(), keys.len());
        assert_eq!(keys[0], digest_of(|user, _| user.groups.reverse()));
    }

    #[test]
    fn long_names_are_not_cached() {
        // The name counts twice, because the request path repeats it.
        for (bytes, expected) in [(4_900, true), (5_000, false)] {
            let attributes = Attributes::Resource(ResourceAttributes {
                name: "n".repeat(bytes),
                ..ResourceAttributes::default()
            });
            assert_eq!(
                caller_chosen_bytes(&attributes) < UNCACHED_BYTES,
                expected,
                "{bytes}"
            );
        }
        let path = |bytes| Attributes::Path {
            verb: String::new(),
            path: "p".repeat(bytes),
        };
        assert!(caller_chosen_bytes(&path(9_999)) < UNCACHED_BYTES);
        assert!(caller_chosen_bytes(&path(10_000)) >= UNCACHED_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn results_are_cached_for_their_time() {
        let reviews = Counted::new(10);
        assert_eq!(reviews.review("a", Ok(1)).await, Ok(1));
        assert_eq!(reviews.review("a", Ok(2)).await, Ok(1));
        tokio::time::advance(TTL).await;
        assert_eq!(reviews.review("a", Ok(3)).await, Ok(3));
        assert_eq!(reviews.calls(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn errors_are_not_cached() {
        let reviews = Counted::new(10);
        reviews.review("a", Err(HostError::Timeout)).await.unwrap_err();
        assert_eq!(reviews.review("a", Ok(1)).await, Ok(1));
    }

    #[tokio::test(start_paused = true)]
    async fn concurrent_reviews_share_one_call() {
        let reviews = Arc::new(Counted::new(10));
        let all = (0..100).map(|_| {
            let reviews = Arc::clone(&reviews);
            tokio::spawn(async move { reviews.review("a", Ok(7)).await })
        });
        for result in futures_util::future::join_all(all).await {
            assert_eq!(result.unwrap(), Ok(7));
        }
        assert_eq!(reviews.calls(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_caller_that_gives_up_does_not_cancel_the_call() {
        let reviews = Counted::new(10);
        {
            let given_up = reviews.review("a", Ok(7));
            tokio::pin!(given_up);
            assert!(futures_util::poll!(&mut given_up).is_pending());
        }
        assert_eq!(reviews.review("a", Ok(8)).await, Ok(7));
        assert_eq!(reviews.calls(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_results_are_evicted() {
        let reviews = Counted::new(2);
        for key in ["a", "b", "c"] {
            reviews.review(key, Ok(1)).await.unwrap();
        }
        assert_eq!(reviews.cache.lock().entries.len(), 2);
        assert_eq!(reviews.review("c", Ok(2)).await, Ok(1));
        assert_eq!(reviews.review("a", Ok(2)).await, Ok(2));
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_panics_is_repeated() {
        let reviews = Counted::new(2);
        let key = "a".to_owned();
        let dying = async { panic!("the host client is broken") };
        let (result, _) = reviews
            .cache
            .get_or_call(&key, || key.clone(), dying, |_| Some(TTL))
            .await;
        result.unwrap_err();
        assert_eq!(reviews.review("a", Ok(1)).await, Ok(1));
    }
}
