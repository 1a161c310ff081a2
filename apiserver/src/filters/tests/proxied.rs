//! Tests the access reviews of requests that the front proxy (kube-apiserver) forwards.
//!
//! For such a request, one cached review with a random name (a *review of all names*) can replace a review for each object.

use std::{sync::atomic::Ordering, time::Duration};

use super::{Cluster, PATH};
use crate::{
    fixtures::{Subject, connection, get},
    host::{AccessVerdict, Attributes, HostError},
    request::UserInfo,
};

const ALICE: (&str, &str) = ("x-remote-user", "alice");

impl Cluster {
    /// Makes the fake kube-apiserver decide access reviews by the object's name alone. If `allows` returns `None`, the review
    /// fails with a timeout.
    fn allow_names(&self, allows: fn(&str) -> Option<bool>) {
        self.server.host.decide_by(move |review| {
            let Attributes::Resource(resource) = &review.attributes else {
                panic!("{review:?}");
            };
            match allows(&resource.name) {
                Some(true) => Ok(AccessVerdict::Allowed(String::new())),
                Some(false) => Ok(AccessVerdict::Denied(String::new())),
                None => Err(HostError::Timeout),
            }
        });
    }

    async fn proxied(&self, path: &str) -> u16 {
        let open = connection(Some(&self.proxy()));
        self.server.send(&open, get(path, &[ALICE])).await.code.as_u16()
    }
}

#[tokio::test(start_paused = true)]
async fn proxied_requests_share_one_review_for_ten_seconds() {
    let cluster = Cluster::new();
    for number in 0..20 {
        assert_eq!(cluster.proxied(&format!("{PATH}{number}")).await, 200);
    }
    assert_eq!(cluster.server.host.access_reviews.load(Ordering::Relaxed), 1);
    cluster.allow_names(|_| Some(false));
    for other in ["other/rs/x", "ns/others/x", "ns/rs/x/status", "ns/rs"] {
        assert_eq!(
            cluster.proxied(&format!("/apis/g/v/namespaces/{other}")).await,
            403,
            "{other}"
        );
    }
    let bob = [("x-remote-user", "bob")];
    assert_eq!(cluster.who(Some(&cluster.proxy()), &bob).await, Err(403));
    tokio::time::advance(Duration::from_secs(10)).await;
    assert_eq!(cluster.proxied(PATH).await, 403);
}

#[tokio::test(start_paused = true)]
async fn the_name_decides_if_the_review_of_all_names_fails_or_denies() {
    let cluster = Cluster::new();
    cluster.allow_names(|_| None);
    assert_eq!(cluster.proxied(PATH).await, 500);
    cluster.allow_names(|name| name.starts_with('x').then_some(name == "x1"));
    assert_eq!(cluster.proxied(&format!("{PATH}1")).await, 200);
    assert_eq!(cluster.proxied(&format!("{PATH}2")).await, 403);
    cluster.allow_names(|name| Some(name == "x3"));
    assert_eq!(cluster.proxied(&format!("{PATH}3")).await, 200);
    assert_eq!(cluster.proxied(&format!("{PATH}4")).await, 403);
}

#[tokio::test(start_paused = true)]
async fn direct_and_impersonated_requests_are_reviewed_by_name() {
    let cluster = Cluster::new();
    cluster.allow_names(|name| Some(name != "x"));
    // This request caches an allowed review of all names for `alice`, who is also the user of the token below.
    assert_eq!(cluster.proxied(PATH).await, 200);
    let alice = UserInfo {
        name: "alice".to_owned(),
        ..UserInfo::default()
    };
    cluster
        .server
        .host
        .tokens
        .lock()
        .unwrap()
        .insert("t".to_owned(), alice);
    let token = ("authorization", "Bearer t");
    let (proxy, client) = (cluster.proxy(), cluster.clients.issue(&Subject::client("alice")));
    let unlisted = cluster.proxies.issue(&Subject::client("other"));
    for (identity, lines) in [
        (None, &[ALICE][..]),
        (None, &[ALICE, token]),
        (Some(&client), &[ALICE]),
        (Some(&unlisted), &[ALICE, token]),
        (Some(&proxy), &[token]),
        (Some(&proxy), &[ALICE, ("impersonate-user", "bob")]),
        (Some(&proxy), &[ALICE, ("impersonate-user", "alice")]),
        (Some(&proxy), &[ALICE, ("impersonate-unknown", "x")]),
    ] {
        assert_eq!(cluster.who(identity, lines).await, Err(403), "{lines:?}");
    }
    let selected = "/apis/g/v/namespaces/ns/rs?fieldSelector=metadata.name%3Dx";
    assert_eq!(cluster.proxied(selected).await, 403);
}
