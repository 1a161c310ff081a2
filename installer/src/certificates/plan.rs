//! Decides the next writes of a trust domain, so that whatever a pod may still serve is trusted by whatever a client may
//! still have loaded.
//!
//! A CA is replaced in this order: store the new one, add it to every bundle, wait, reissue the certificates, wait, forget
//! the old key, remove the old CA from the bundles. The phase is derived from what is stored. The waits are measured by a
//! [`Timer`] in memory, so a restart or a wrong clock cannot shorten them.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::domain::{Domain, Purpose};
use super::x509::{CLOCK_SKEW, Certificate, Credential};

pub(super) type Bundle = Vec<Certificate>;

/// A Secret that pods mount.
#[derive(Clone, Default)]
pub(super) struct Leaf {
    pub(super) certificate: Option<Certificate>,
    pub(super) bundle: Bundle,
}

/// What is stored.
#[derive(Clone, Default)]
pub(super) struct State {
    pub(super) current: Option<Credential>,
    /// The CA that signs until clients have the current one.
    pub(super) previous: Option<Credential>,
    /// In the order of [`Domain::leaves`].
    pub(super) leaves: Vec<Leaf>,
    pub(super) ca_bundles: Vec<Bundle>,
}

/// A write to one object. Indexes are those of [`State`].
#[derive(Clone)]
pub(super) enum Step {
    NewCa {
        previous: Option<Credential>,
    },
    ForgetPrevious,
    CaBundle {
        index: usize,
        bundle: Bundle,
    },
    /// Sets `ca.crt`, and issues a certificate if there is a `signer`.
    Leaf {
        index: usize,
        bundle: Bundle,
        signer: Option<Credential>,
    },
}

impl State {
    fn bundles(&self) -> impl Iterator<Item = &Bundle> {
        self.ca_bundles
            .iter()
            .chain(self.leaves.iter().map(|leaf| &leaf.bundle))
    }

    /// Whether the current CA has signed every certificate.
    pub(super) fn is_switched(&self) -> bool {
        self.leaves.iter().all(|leaf| {
            let pair = leaf.certificate.as_ref().zip(self.current.as_ref());
            pair.is_some_and(|(certificate, ca)| certificate.is_signed_by(&ca.certificate))
        })
    }

    /// Every CA that somebody trusts or that may sign.
    fn all_cas(&self, now: Timestamp) -> Bundle {
        let own = self
            .current
            .iter()
            .chain(&self.previous)
            .map(|ca| &ca.certificate);
        let mut all = Bundle::new();
        for ca in own.chain(self.bundles().flatten()) {
            if !all.contains(ca) && now.duration_since(ca.not_after) < CLOCK_SKEW {
                all.push(ca.clone());
            }
        }
        all
    }
}

/// Measures for how long the bundles and the issuers of the certificates have been unchanged.
#[derive(Default)]
pub(super) struct Timer {
    seen: (Vec<Bundle>, Vec<Option<String>>),
    since: Duration,
}

impl Timer {
    /// `uptime` is a monotonic time, taken after `state` was read.
    pub(super) fn unchanged_for(&mut self, state: &State, uptime: Duration) -> Duration {
        let issuers = state
            .leaves
            .iter()
            .map(|leaf| Some(leaf.certificate.as_ref()?.issuer.clone()));
        let seen = (state.bundles().cloned().collect(), issuers.collect());
        if seen != self.seen {
            *self = Self { seen, since: uptime };
        }
        uptime.saturating_sub(self.since)
    }
}

/// The writes to make now, in order. It is safe to stop after any of them.
pub(super) fn plan(domain: &Domain, state: &State, unchanged_for: Duration, now: Timestamp) -> Vec<Step> {
    let is_usable = |ca: &&Credential| ca.certificate.lasts(now, SignedDuration::ZERO);
    let previous = state.previous.as_ref().filter(is_usable);
    let Some(current) = state.current.as_ref().filter(is_usable) else {
        return vec![Step::NewCa {
            previous: previous.cloned(),
        }];
    };
    // The old CA may be from a time when the configured lifetimes were shorter.
    let delay = domain
        .propagation_delay()
        .min(previous.map_or(SignedDuration::MAX, |ca| ca.certificate.lifetime() / 8));
    let is_switched = state.is_switched();
    let is_finished = is_switched && unchanged_for >= 2 * delay.unsigned_abs();
    if is_finished && state.previous.is_some() {
        return vec![Step::ForgetPrevious];
    }

    let all = state.all_cas(now);
    let wanted = |bundle: &Bundle| {
        let has_current = bundle.contains(&current.certificate);
        if has_current && is_finished {
            vec![current.certificate.clone()]
        } else if (has_current && is_switched) || all.iter().all(|ca| bundle.contains(ca)) {
            bundle.clone()
        } else {
            all.clone()
        }
    };
    let is_propagated = domain.purpose != Purpose::Etcd
        && unchanged_for >= delay.unsigned_abs()
        && state
            .bundles()
            .all(|bundle| bundle.contains(&current.certificate));
    let signer = previous
        .filter(|ca| !is_switched && !is_propagated && ca.certificate.lasts(now, delay))
        .unwrap_or(current);

    let mut steps = Vec::new();
    for (index, stored) in state.ca_bundles.iter().enumerate() {
        let bundle = wanted(stored);
        if bundle != *stored {
            steps.push(Step::CaBundle { index, bundle });
        }
    }
    for (index, (leaf, (_, subject))) in state.leaves.iter().zip(&domain.leaves).enumerate() {
        let reissue = leaf.certificate.as_ref().is_none_or(|certificate| {
            if certificate.is_signed_by(&signer.certificate) {
                !certificate.lasts(now, SignedDuration::ZERO)
                    || certificate.is_due(now, domain.lifetime)
                    || certificate.dns_names != subject.hosts
            } else {
                // Clients may trust only its CA, so it stays for as long as it can.
                is_propagated || !certificate.lasts(now, delay)
            }
        });
        let bundle = wanted(&leaf.bundle);
        if reissue || bundle != leaf.bundle {
            steps.push(Step::Leaf {
                index,
                bundle,
                signer: reissue.then(|| signer.clone()),
            });
        }
    }
    if steps.is_empty() && is_switched && current.certificate.is_due(now, domain.ca_lifetime) {
        steps.push(Step::NewCa {
            previous: Some(current.clone()),
        });
    }
    steps
}
