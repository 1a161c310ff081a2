//! The planner in a simulated cluster, with real certificates that rustls verifies.

use std::collections::VecDeque;
use std::time::Duration;

use clap::Parser;
use jiff::{SignedDuration, Timestamp};
use rustls::RootCertStore;
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::server::ParsedCertificate;
use rustls_pki_types::UnixTime;

use super::domain::Domain;
use super::plan::{Leaf, State, Step, Timer, plan};
use super::x509::{Certificate, Credential};
use crate::args::{Arguments, Command};

const SHORT: &str = "--certificate-lifetime=60s --ca-lifetime=120s";
const DAY: u64 = 86_400;
const YEAR: SignedDuration = SignedDuration::from_hours(8760);

/// The last domain that these flags configure.
fn domain(flags: &str) -> Domain {
    let line = format!("installer run --namespace=ns {flags}");
    let Command::Run(flags) = Arguments::parse_from(line.split_whitespace()).command else {
        panic!("not run")
    };
    Domain::all(&flags).pop().unwrap()
}

/// An installer process.
#[derive(Default)]
struct Instance {
    timer: Timer,
    skew: i64,
    /// Planned writes, and the versions that they are conditional on.
    pending: VecDeque<Step>,
    read: [u32; 5],
}

struct World {
    domain: Domain,
    state: State,
    /// Of the CA Secret, two caBundles and two mounted Secrets.
    versions: [u32; 5],
    second: u64,
    /// For how many seconds pods and clients may use what has been replaced.
    lag: u64,
    replaced: Vec<(u64, State)>,
    cas_created: u32,
}

impl World {
    fn empty(flags: &str, lag: u64) -> Self {
        let domain = domain(flags);
        let state = State {
            leaves: vec![Leaf::default(); domain.leaves.len()],
            ca_bundles: vec![Vec::new(); 2],
            ..State::default()
        };
        Self {
            domain,
            state,
            versions: [0; 5],
            second: 0,
            lag,
            replaced: Vec::new(),
            cas_created: 0,
        }
    }

    fn installed(flags: &str, lag: u64) -> Self {
        let mut world = Self::empty(flags, lag);
        world.settle(&mut Instance::default());
        world
    }

    fn now(&self, skew: i64) -> Timestamp {
        Timestamp::from_second(1_900_000_000 + self.second.cast_signed() + skew).unwrap()
    }

    fn observe(&self, instance: &mut Instance) {
        let unchanged_for = instance
            .timer
            .unchanged_for(&self.state, Duration::from_secs(self.second));
        instance.pending = plan(&self.domain, &self.state, unchanged_for, self.now(instance.skew)).into();
        instance.read = self.versions;
    }

    fn write_one(&mut self, instance: &mut Instance) {
        let Some(step) = instance.pending.pop_front() else {
            return;
        };
        let object = match step {
            Step::NewCa { .. } | Step::ForgetPrevious => 0,
            Step::CaBundle { index, .. } => 1 + index,
            Step::Leaf { index, .. } => 3 + index,
        };
        if instance.read[object] != self.versions[object] {
            return instance.pending.clear();
        }
        self.change(object);
        let now = self.now(instance.skew);
        match step {
            Step::NewCa { previous } => {
                self.state.current = Some(Credential::new_ca(now, self.domain.ca_lifetime).unwrap());
                self.state.previous = previous;
                self.cas_created += 1;
            }
            Step::ForgetPrevious => self.state.previous = None,
            Step::CaBundle { index, bundle } => self.state.ca_bundles[index] = bundle,
            Step::Leaf {
                index,
                bundle,
                signer,
            } => {
                self.state.leaves[index].bundle = bundle;
                if let Some(ca) = signer {
                    let issued = ca.issue(&self.domain.leaves[index].1, now, self.domain.lifetime);
                    self.state.leaves[index].certificate = Some(issued.unwrap().certificate);
                }
            }
        }
    }

    fn change(&mut self, object: usize) -> &mut State {
        self.versions[object] += 1;
        self.replaced.push((self.second, self.state.clone()));
        &mut self.state
    }

    fn settle(&mut self, instance: &mut Instance) {
        for _ in 0..super::MAX_ROUNDS {
            self.observe(instance);
            if instance.pending.is_empty() {
                return;
            }
            while !instance.pending.is_empty() {
                self.write_one(instance);
            }
        }
        panic!("the planner does not come to rest");
    }

    fn run(&mut self, seconds: u64, interval: u64) {
        let mut instance = Instance::default();
        for _ in 0..seconds / interval {
            self.settle(&mut instance);
            self.second += interval;
            self.check().unwrap();
        }
    }

    /// Every certificate that may be served verifies against every bundle that may be loaded.
    fn check(&mut self) -> Result<(), String> {
        self.replaced.retain(|(at, _)| at + self.lag >= self.second);
        let (mut served, mut loaded) = (Vec::new(), Vec::new());
        for state in self.replaced.iter().map(|(_, state)| state).chain([&self.state]) {
            served.extend(&state.leaves[0].certificate);
            for bundle in state
                .ca_bundles
                .iter()
                .chain(state.leaves.iter().map(|leaf| &leaf.bundle))
            {
                // Pods keep the files of a deleted Secret.
                if !bundle.is_empty() && !loaded.contains(&bundle) {
                    loaded.push(bundle);
                }
            }
        }
        served.dedup();
        assert!(!served.is_empty() && !loaded.is_empty());
        let now = self.now(0);
        let time = UnixTime::since_unix_epoch(now.as_duration().unsigned_abs());
        let algorithms = rustls::crypto::aws_lc_rs::default_provider()
            .signature_verification_algorithms
            .all;
        for bundle in loaded {
            let mut roots = RootCertStore::empty();
            // Go, unlike rustls, checks the validity of a root.
            let valid = bundle.iter().filter(|ca| ca.lasts(now, SignedDuration::ZERO));
            roots.add_parsable_certificates(valid.map(|ca| ca.der.clone()));
            for certificate in &served {
                let parsed = ParsedCertificate::try_from(&certificate.der).unwrap();
                verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], time, algorithms)
                    .map_err(|error| format!("second {}: {error}", self.second))?;
            }
        }
        Ok(())
    }

    fn assert_one_ca(&self) {
        assert!(self.state.is_switched() && self.state.previous.is_none());
        assert!(self.state.ca_bundles.iter().all(|bundle| bundle.len() == 1));
        assert_eq!(self.state.leaves[0].bundle.len(), 1);
    }
}

/// Two instances with different clocks interleave single writes and crash, while Secrets are deleted.
fn simulate(seed: u64, lag: u64) -> Result<(), String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut world = World::installed("--certificate-lifetime=1h --ca-lifetime=2h", lag);
    let mut instances = [Instance::default(), Instance::default()];
    let ca_is_lost_at = random.u32(..800);
    for round in 0..400 {
        world.second += random.u64(..60);
        // With both Secrets gone, nothing is left that clients trust.
        if round == ca_is_lost_at && world.state.leaves[0].certificate.is_some() {
            let state = world.change(0);
            (state.current, state.previous) = (None, None);
        } else if random.u8(..40) == 0 && round < ca_is_lost_at {
            world.change(3).leaves[0] = Leaf::default();
            world.settle(&mut Instance::default());
        }
        for _ in 0..4 {
            let instance = &mut instances[random.usize(..2)];
            if random.u8(..100) == 0 {
                *instance = Instance {
                    skew: random.i64(-120..=120),
                    ..Instance::default()
                };
            } else if instance.pending.is_empty() {
                world.observe(instance);
            } else {
                world.write_one(instance);
            }
        }
        world.check()?;
    }
    assert!((3..=6).contains(&world.cas_created), "{} CAs", world.cas_created);
    Ok(())
}

#[test]
fn whatever_may_be_served_is_trusted_by_whatever_may_be_loaded() {
    for seed in 0..6 {
        assert_eq!(simulate(seed, 150), Ok(()), "seed {seed}");
    }
}

#[test]
fn the_simulation_fails_with_kubelets_slower_than_the_delay() {
    assert!(simulate(0, 900).unwrap_err().contains("UnknownIssuer"));
}

#[test]
fn the_shortest_lifetimes_rotate_on_schedule() {
    let mut world = World::installed(SHORT, 14);
    world.run(296, 2);
    assert_eq!(world.cas_created, 5);
    world.assert_one_ca();
}

#[test]
fn lifetimes_can_be_changed_in_both_directions() {
    let mut world = World::installed("", 14);
    world.second += DAY;
    world.domain = domain(SHORT);
    world.run(56, 2);
    assert_eq!(world.cas_created, 2);
    world.domain = domain("");
    world.run(700, 10);
    assert_eq!(world.cas_created, 3);
    world.assert_one_ca();
}

#[test]
fn a_certificate_of_another_ca_is_taken_over() {
    let mut world = World::installed("", 150);
    world.state.current = None;
    world.run(1000, 10);
    world.assert_one_ca();
}

#[test]
fn expired_and_not_yet_valid_certificates_are_replaced_at_once() {
    for (issued, now) in [(0, 100 * DAY), (0, 2000 * DAY), (0, 4000 * DAY), (DAY, 0)] {
        let mut world = World::empty("", 0);
        for second in [issued, now] {
            world.second = second;
            world.settle(&mut Instance::default());
        }
        world.replaced.clear();
        world.check().unwrap();
    }
}

#[test]
fn etcd_keeps_its_ca_and_its_members_are_named() {
    let mut world = World::installed("--etcd-members=1 --ca-lifetime=24h", 0);
    world.domain = domain("--etcd-members=2 --ca-lifetime=24h");
    world.run(1, 1);
    assert_eq!(
        world.state.leaves[0].certificate.as_ref().unwrap().dns_names,
        [
            "drydock-etcd-0.drydock-etcd.ns.svc",
            "drydock-etcd-1.drydock-etcd.ns.svc"
        ]
    );
    world.run(7300 * DAY, 40 * DAY);
    assert_eq!(world.cas_created, 1);
}

#[test]
fn etcd_keeps_its_certificates_when_the_ca_key_is_lost() {
    let mut world = World::installed("--etcd-members=3", 1000 * DAY);
    world.state.current = None;
    world.run(80 * DAY, DAY);
    assert_eq!(world.state.leaves[0].bundle.len(), 2);
}

#[test]
fn corrupt_data_counts_as_absent() {
    let now = World::empty("", 0).now(0);
    let [ca, other] = [(); 2].map(|()| Credential::new_ca(now, YEAR).unwrap());
    let pem = ca.certificate.pem.as_str();
    for (certificate, key) in [
        (pem, other.key.as_str()),
        (pem, ""),
        (&pem[..200], &ca.key),
        ("", &ca.key),
    ] {
        assert!(Credential::parse(certificate.as_bytes(), key.as_bytes()).is_none());
    }
    let mixed = format!("{}\n{}{pem}junk", &other.certificate.pem[..200], ca.key);
    assert_eq!(
        super::secrets::encode(&Certificate::parse_all(mixed.as_bytes())).0,
        pem.as_bytes()
    );
}
