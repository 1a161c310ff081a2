//! Strangers at kube-apiserver's port and at ours: what they send takes nothing from a user with a name who works through the
//! aggregator.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::abuse::{Honest, holding};
use drydock_tests::calls::Caller;
use drydock_tests::clients::{Protocol, eventually};
use drydock_tests::environment::number;
use drydock_tests::websocket::HANDSHAKE;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;

use super::{grant, users};
use crate::apiserver::security;
use crate::fixture::{Cluster, ROOT, TIMEOUT, eviction_request, requests_of, uid};

/// The prefix of the UIDs of this file.
const UIDS: u16 = 0xab07;
/// Concurrent POSTs: more than may wait for a review. `make stress T=refusals` uses hundreds, with which kube-apiserver on a small
/// machine can miss the 5 s timeout of its own availability check.
const CLIENTS: usize = 40;
/// POSTs of strangers, and how often.
const POSTS: usize = 450;
const ROUNDS: usize = 3;
/// Lists of strangers beside each of these rounds, and the terms of their selectors. kube-apiserver forwards each term in four
/// bytes, so that we refuse the longer targets and serve the others.
const LISTS: usize = 20;
const TERMS: [usize; 2] = [32_000, 16_000];
/// Eviction requests that a user with a name creates meanwhile.
const CREATES: u64 = 60;
/// What the reviews about strangers are limited to: so many at once, and so many a second.
const BURST: f64 = 40.0;
const PER_SECOND: f64 = 20.0;
/// Reviews about everybody else, at most, without those that name an object of the user.
const OTHER_REVIEWS: f64 = 250.0;
/// The requests in a round of the user that name their object, so that no cached review covers them.
const NAMED_PER_ROUND: usize = 3;
/// A review that the host counts as small, in bytes.
const SMALL_REVIEW: &str = "50000";

/// Sums of metrics, of the samples with all these texts.
struct Page(String);

impl Page {
    async fn of(caller: &Caller) -> Result<Self> {
        let response = caller.get("/metrics").await?;
        ensure!(response.status == 200, "{}", response.text());
        Ok(Self(response.text()))
    }

    fn sum(&self, name: &str, with: &[&str]) -> Result<f64> {
        let samples = self.0.lines().filter(|line| {
            let rest = line.strip_prefix(name);
            rest.is_some_and(|rest| rest.starts_with(['{', ' ']))
                && with.iter().all(|text| line.contains(text))
        });
        let values =
            samples.map(|line| -> Result<f64> { Ok(line.rsplit(' ').next().context("a value")?.parse()?) });
        values.sum()
    }
}

/// What the host and the registered server have counted, since they started or since an earlier moment.
struct Counted {
    /// Access reviews that the server asked for.
    reviews: f64,
    /// Requests of our group that the server refused.
    refused: f64,
    /// Access reviews that the host read, those of them that are not small, and those that it throttled unread.
    received: f64,
    large: f64,
    throttled: f64,
}

impl Counted {
    async fn now(cluster: &Cluster) -> Result<Self> {
        let admin = &cluster.control_plane().pki().admin;
        let ours = Page::of(&cluster.direct_as(Some(admin), Protocol::Http2)?).await?;
        let host = Page::of(&cluster.host()?).await?;
        let sizes = "apiserver_request_body_size_bytes";
        let reviews = "resource=\"subjectaccessreviews";
        let received = host.sum(&format!("{sizes}_count"), &[reviews])?;
        let small = [reviews, &format!("le=\"{SMALL_REVIEW}\"")];
        let refused = ["resource=\"evictionrequests\"", "code=\"403\""];
        Ok(Self {
            reviews: ours.sum("apiserver_delegated_authz_request_total", &[])?,
            refused: ours.sum("apiserver_request_total", &refused)?,
            received,
            large: received - host.sum(&format!("{sizes}_bucket"), &small)?,
            throttled: host.sum("apiserver_request_total", &[reviews, "code=\"429\""])?,
        })
    }

    /// What was counted since this moment.
    async fn since(self, cluster: &Cluster) -> Result<Self> {
        let now = Self::now(cluster).await?;
        Ok(Self {
            reviews: now.reviews - self.reviews,
            refused: now.refused - self.refused,
            received: now.received - self.received,
            large: now.large - self.large,
            throttled: now.throttled - self.throttled,
        })
    }
}

/// The statuses of what strangers send: creates for many pods, and lists whose selector has very many terms.
async fn flood(strangers: &Caller, namespace: &str, rounds: usize) -> Result<Vec<u16>> {
    let collection = requests_of(namespace);
    let lists = TERMS.map(|terms| format!("{collection}?labelSelector={}a", "a,".repeat(terms - 1)));
    let concurrency: usize = number("DRYDOCK_ANONYMOUS_CLIENTS", CLIENTS)?;
    let mut statuses = Vec::new();
    // During the flood any list may be throttled.
    for list in &lists {
        statuses.push(strangers.get(list).await?.status);
    }
    let posts = stream::iter(0..(rounds * POSTS) as u64).map(async |number| {
        let request = eviction_request(namespace, &format!("pod-{number}"), &uid(UIDS, 10_000 + number));
        strangers.post(&collection, &request).await
    });
    let lists = stream::iter(lists.iter().cycle().take(rounds * LISTS)).map(|list| strangers.get(list));
    let responses = stream::select(
        posts.buffer_unordered(concurrency),
        lists.buffer_unordered((concurrency * LISTS).div_ceil(POSTS)),
    );
    for response in responses.collect::<Vec<_>>().await {
        statuses.push(response?.status);
    }
    Ok(statuses)
}

/// A user with a name, who has rights in a namespace.
struct Named<'a> {
    cluster: &'a Cluster,
    namespace: &'a str,
    honest: Honest,
    caller: Caller,
}

impl<'a> Named<'a> {
    async fn new(cluster: &'a Cluster, namespace: &'a str, name: &'static str) -> Result<Self> {
        let (honest, _) = users(cluster, name).await?;
        let alice = format!("{name}-alice");
        let rules = json!([{ "apiGroups": [""], "resources": ["pods"], "verbs": ["delete"] }]);
        cluster.grant(namespace, &alice, &rules).await?;
        let caller = cluster.host_as(Some(&security::person(cluster, &alice, None)?))?;
        eventually("the rights are in force", TIMEOUT, async || {
            let request = eviction_request(namespace, "absent", &uid(UIDS, 0));
            let path = format!("{}?dryRun=All", requests_of(namespace));
            caller.post(&path, &request).await?.expect(201).map(Some)
        })
        .await?;
        Ok(Self {
            cluster,
            namespace,
            honest,
            caller,
        })
    }

    /// Checks that the user works on while strangers send. Returns their statuses, how long it took, and how many reviews
    /// the user's own objects needed.
    async fn works_beside_strangers(&self, rounds: usize) -> Result<(Vec<u16>, Duration, u32)> {
        let (strangers, namespace) = (self.cluster.host_as(None)?, self.namespace);
        let collection = requests_of(namespace);
        let begun = Instant::now();
        let mut statuses = Vec::new();
        let work = async {
            let creates = async {
                for number in 1..=CREATES {
                    let request = eviction_request(namespace, &format!("own-{number}"), &uid(UIDS, number));
                    self.caller.post(&collection, &request).await?.expect(201)?;
                }
                anyhow::Ok(())
            };
            let (sent, created) = tokio::join!(flood(&strangers, namespace, rounds), creates);
            created?;
            statuses = sent?;
            Ok(())
        };
        let fared = Box::pin(self.honest.work_during(work)).await?;
        eprintln!("{fared:?}");
        let own_reviews = u32::try_from(fared.rounds * NAMED_PER_ROUND)? + u32::try_from(CREATES)?;
        Ok((statuses, begun.elapsed(), own_reviews))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn what_strangers_send_to_kube_apiserver_takes_no_place_of_a_user() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    // kube-apiserver refuses strangers without rights itself, and forwards nothing.
    let namespace = cluster.namespace("strangers-refused").await?;
    let named = Named::new(&cluster, &namespace, "strangers-refused").await?;
    let before = Counted::now(&cluster).await?;
    let (statuses, ..) = named.works_beside_strangers(1).await?;
    ensure!(
        statuses.iter().all(|status| [403, 429].contains(status)),
        "{statuses:?}"
    );
    let after = Counted::now(&cluster).await?;
    ensure!(
        after.refused <= before.refused,
        "requests of strangers came through"
    );

    // In a namespace where strangers have rights on our kind, they reach us.
    let namespace = cluster.namespace("strangers-served").await?;
    let rules = json!([{ "apiGroups": ["coordination.k8s.io"], "resources": ["evictionrequests"], "verbs": ["list", "create"] }]);
    cluster.grant(&namespace, "system:anonymous", &rules).await?;
    let stranger = cluster.host_as(None)?;
    eventually("strangers have rights", TIMEOUT, async || {
        stranger
            .get(&requests_of(&namespace))
            .await?
            .expect(200)
            .map(Some)
    })
    .await?;
    let named = Named::new(&cluster, &namespace, "strangers-served").await?;
    let before = Counted::now(&cluster).await?;
    let (statuses, took, own_reviews) = named.works_beside_strangers(ROUNDS).await?;
    let Counted {
        reviews,
        refused,
        received,
        large,
        throttled,
    } = before.since(&cluster).await?;
    let limit = BURST + PER_SECOND * took.as_secs_f64() + OTHER_REVIEWS + f64::from(own_reviews);
    let mut kinds = statuses;
    kinds.sort_unstable();
    kinds.dedup();
    eprintln!("{kinds:?}: {reviews} reviews in {took:?}, {limit} are allowed; {refused} requests refused");
    ensure!(kinds.iter().all(|status| *status < 500), "{kinds:?}");
    ensure!(kinds.contains(&200), "no list was served: {kinds:?}");
    ensure!(refused > 0.0, "no create of a stranger reached the server");
    ensure!(reviews <= limit, "{reviews} reviews in {took:?}");
    // The two counters are not read at the same moment.
    ensure!(
        received + throttled >= reviews / 2.0 && large < 1.0,
        "{large} of {received} reviews are large, {throttled} were throttled"
    );
    Ok(())
}

/// Connections that strangers hold at our port without TLS: from each of these addresses as many as it may have.
const ADDRESSES: [u8; 5] = [2, 3, 4, 5, 6];
const OF_EACH: usize = 1000;
/// Those with TLS, from the address from which kube-apiserver comes: more than the share of an address.
const OF_HOST: usize = 1100;
/// The most connections that the server has.
const PLACES: f64 = 4096.0;
/// Watches that need a connection of their own from kube-apiserver to us.
const SOCKETS: usize = 20;

async fn connect_from(last: u8, to: SocketAddr) -> Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from(([127, 0, 0, last], 0)))?;
    Ok(socket.connect(to).await?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: make test-all"]
async fn connections_without_requests_take_no_place_of_the_aggregator() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let (honest, _) = users(&cluster, "holders").await?;
    let watcher = security::person(&cluster, "holders-watcher", None)?;
    grant(&cluster, &["holders-watcher"]).await?;
    let watcher = cluster.host_as(Some(&watcher))?;
    let watch = format!("{ROOT}/evictioninterceptors?watch=true");
    eventually("the rights are in force", TIMEOUT, async || {
        let opened = watcher.websocket(&watch, &HANDSHAKE).await?;
        Ok(opened.ok().map(drop))
    })
    .await?;

    let stranger = cluster.drydock.raw_client(None, Protocol::Http1)?;
    let admin = cluster.direct_as(Some(&cluster.control_plane().pki().admin), Protocol::Http1)?;
    let work = async {
        let mut held = Vec::<TcpStream>::new();
        let open = eventually("all places are taken", TIMEOUT, async || {
            // The server gives up handshakes that take long: on a busy machine the first ones before the last have begun.
            held.retain(|stream| stream.try_read(&mut [0]).is_err());
            // The oldest end before file descriptors run out.
            held.drain(..held.len().saturating_sub(ADDRESSES.len() * OF_EACH));
            let open = Page::of(&admin).await?.sum("process_open_fds", &[])?;
            // Few more than are missing: a debug build takes longer to displace thousands than their handshakes last.
            let missing = (0..u16::MAX).take_while(|count| open + f64::from(*count) < PLACES + 200.0);
            let opened = missing
                .zip(ADDRESSES.into_iter().cycle())
                .map(|(_, last)| connect_from(last, cluster.drydock.address()));
            held.extend(try_join_all(opened).await?);
            Ok((open >= PLACES).then_some(open))
        })
        .await?;
        let work = async {
            let mut sockets = Vec::new();
            for _ in 0..SOCKETS {
                let opened = watcher.websocket(&watch, &HANDSHAKE).await?;
                sockets.push(opened.map_err(|refusal| anyhow::anyhow!("{refusal:?}"))?);
            }
            Ok(())
        };
        let fared = Box::pin(honest.work_during(work)).await?;
        eprintln!("{open} open files: {fared:?}");
        drop(held);
        Ok(())
    };
    holding(&stranger, OF_HOST, work).await
}
