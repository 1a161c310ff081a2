//! Tests when a review of all names replaces the review by name for an ordinary user.

use std::assert_matches;

use super::*;

const MOMENT: Duration = Duration::from_millis(1);

struct Scene {
    host: Arc<FakeHost>,
    reviews: Reviews,
}

impl Scene {
    /// RBAC allows every name, and there is no webhook.
    fn new() -> Self {
        let host = FakeHost::new(AuthenticationConfig::default());
        let reviews = Reviews::new(Arc::clone(&host) as _, ReviewTtls::default()).unwrap();
        let scene = Self { host, reviews };
        scene.rules(Some(true));
        scene.allow(RBAC_REASON, |_| true);
        scene
    }

    fn rules(&self, are_complete: Option<bool>) {
        *self.host.has_complete_rules.lock().unwrap() = are_complete;
    }

    fn allow(&self, reason: &'static str, allows: fn(&str) -> bool) {
        self.host.decide_by(move |review| {
            Ok(match &review.attributes {
                Attributes::Resource(resource) if allows(&resource.name) => {
                    AccessVerdict::Allowed(reason.to_owned())
                }
                _ => AccessVerdict::Denied(String::new()),
            })
        });
    }

    /// Adds a webhook that denies names that start with `protected`.
    fn add_webhook(&self) {
        self.rules(Some(false));
        self.allow(RBAC_REASON, |name| !name.starts_with("protected"));
    }

    async fn allows(&self, name: &str) -> bool {
        let (verdict, _) = self.reviews.access(&patch_of(name)).await;
        // Lets a question in the background finish.
        tokio::task::yield_now().await;
        matches!(verdict.unwrap(), AccessVerdict::Allowed(_))
    }

    /// The access reviews and the rules reviews that 100 allowed names cause.
    async fn calls_for(&self, prefix: &str) -> [usize; 2] {
        let counters = [&self.host.access_reviews, &self.host.rules_reviews];
        let take = |counter: &AtomicUsize| counter.swap(0, Ordering::Relaxed);
        for counter in counters {
            take(counter);
        }
        for number in 0..100 {
            assert!(self.allows(&format!("{prefix}-{number}")).await);
        }
        counters.map(take)
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_webhook_one_review_covers_all_names_and_an_idle_server_asks_nothing() {
    let scene = Scene::new();
    // The first name is reviewed while the answer is on its way.
    assert_eq!(scene.calls_for("a").await, [2, 1]);
    tokio::time::advance(TTL / 2).await;
    assert_eq!(scene.calls_for("b").await, [0, 1]);
    tokio::time::advance(TTL / 2).await;
    assert_eq!(scene.calls_for("c").await, [1, 1]);
    tokio::time::sleep(10 * TTL).await;
    assert_eq!(scene.host.rules_reviews.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn with_a_webhook_or_after_an_error_each_name_is_reviewed() {
    for rules in [Some(false), None] {
        let scene = Scene::new();
        scene.add_webhook();
        scene.rules(rules);
        assert_eq!(scene.calls_for("a").await, [100, 1]);
        assert!(!scene.allows("protected").await);
        scene.rules(Some(true));
        tokio::time::advance(TTL / 2).await;
        assert_eq!(scene.calls_for("b").await, [2, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_webhook_counts_once_the_answer_expires_even_if_the_review_of_all_names_is_newer() {
    let scene = Scene::new();
    assert!(scene.allows("a").await);
    scene.add_webhook();
    tokio::time::advance((TTL / 2).saturating_sub(MOMENT)).await;
    assert!(scene.allows("protected-1").await);
    tokio::time::advance(TTL / 2 + MOMENT).await;
    assert!(!scene.allows("protected-2").await);
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_expires_during_the_review_of_all_names_does_not_count() {
    let scene = Scene::new();
    assert!(scene.allows("a").await);
    scene.add_webhook();
    *scene.host.access_delay.lock().unwrap() = TTL;
    assert!(!scene.allows("protected").await);
}

#[tokio::test(start_paused = true)]
async fn what_a_new_webhook_allows_for_one_name_covers_no_other() {
    let scene = Scene::new();
    assert!(scene.allows("a").await);
    scene.allow("the webhook allows it", |name| name != "protected");
    assert!(!scene.allows("protected").await);
}

#[tokio::test(start_paused = true)]
async fn a_role_for_single_names_or_for_the_empty_name_covers_no_other() {
    for bulk_users in [Vec::new(), vec!["controller".to_owned()]] {
        let mut scene = Scene::new();
        scene.reviews = scene.reviews.with_bulk_users(bulk_users);
        scene.allow(RBAC_REASON, |name| name.is_empty() || name.starts_with("mine"));
        assert_eq!(scene.calls_for("mine").await[0], 101);
        assert!(!scene.allows("theirs").await);
        let (verdict, _) = scene.reviews.access_of_proxied(&patch_of("others")).await;
        assert_matches!(verdict, Ok(AccessVerdict::Denied(_)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_reviews_every_name_or_caches_nothing_does_not_ask() {
    let mut scene = Scene::new();
    scene.reviews = scene.reviews.reviewing_every_name(true);
    assert_eq!(scene.calls_for("a").await, [100, 0]);
    let ttls = ReviewTtls {
        authorized: Duration::ZERO,
        ..ReviewTtls::default()
    };
    scene.reviews = Reviews::new(Arc::clone(&scene.host) as _, ttls).unwrap();
    assert_eq!(scene.calls_for("a").await, [100, 0]);
}
