//! [Fragile pods](crate::scenes::fragile) on the nodes of a rollout, whose template leaves `unmanagedPods` and `emptyDirPods`
//! unset. Their owners give them up after a while, so that the rollouts can end.

use std::time::Duration;

use anyhow::Result;
use fastrand::Rng;
use serde_json::Value;
use tokio::time::Instant;

use super::objects::{is_out, rollout_of};
use super::rules::Rule;
use super::scene::Scene;
use super::{NAMESPACE, World, is_due};
use crate::fixture::Build as _;
use crate::scenes::fragile::{Fragile, is_fragile, judge};
use crate::scenes::scene::{one_in, pick};

/// Sets these draws apart from the others of a seed, which so do not depend on them.
const STREAM: u64 = 0x6672_6167_696c_6500;

/// The stay of a pod on a node. Its times are seconds from the creation of the rollouts.
#[derive(Debug)]
pub(super) struct Stay {
    name: String,
    node: String,
    pod: Fragile,
    /// The pod comes then, or once its node is back in service.
    from: u64,
    until: u64,
    /// Whether its owner then annotates the pod, or deletes it.
    ends_with_consent: bool,
}

#[derive(Default)]
pub(super) struct Stays {
    began: Option<Instant>,
    coming: Vec<Stay>,
    present: Vec<Stay>,
    hooks: Vec<Value>,
}

impl Stays {
    /// A quarter of the scenes have some.
    pub(super) fn draw(seed: u64, scene: &Scene) -> Self {
        let random = &mut Rng::with_seed(seed ^ STREAM);
        let pool = &scene.rollouts[0].nodes;
        let coming = (0..pick(random, &[(9, 0), (2, 1), (1, 2)])).map(|index| {
            let from = pick(random, &[(3, 0), (1, 1), (1, 6), (1, 15)]);
            Stay {
                name: format!("fragile-{index}"),
                node: pool[random.usize(..pool.len())].clone(),
                pod: Fragile::draw(random),
                from,
                until: from + pick(random, &[(2, 15), (2, 35), (1, 70)]),
                ends_with_consent: !one_in(random, 4),
            }
        });
        Self {
            coming: coming.collect(),
            ..Self::default()
        }
    }

    pub(super) fn describe(&self) -> impl Iterator<Item = String> {
        self.coming.iter().map(|stay| format!("{stay:?}"))
    }
}

impl World<'_> {
    /// Starts the pods that are due, and ends the stays that are over. The first call is just before the rollouts are created.
    pub(super) async fn run_fragile_pods(&mut self) -> Result<()> {
        let began = *self.stays.began.get_or_insert_with(Instant::now);
        let has_come = |second| is_due(began + Duration::from_secs(second));
        let state = self.state.clone();
        let can_start = |stay: &mut Stay| {
            let is_open = state.named("Node", &stay.node).is_some_and(|node| !is_out(node));
            is_open && has_come(stay.from) && !has_come(stay.until - 5)
        };
        for stay in self.stays.coming.extract_if(.., can_start).collect::<Vec<_>>() {
            self.log(&format!("{} comes to {}", stay.name, stay.node));
            // A drain that has begun may time out.
            self.judge.is_disturbed = true;
            if let Some(hook) = stay.pod.hook(&stay.name) {
                self.create(&hook.clone().namespace(NAMESPACE)).await?;
                self.stays.hooks.push(hook);
            }
            let pod = stay.pod.pod(&stay.name).namespace(NAMESPACE);
            self.create(&pod.on(&stay.node)).await?;
            self.stays.present.push(stay);
        }
        let ended = self.stays.present.extract_if(.., |stay| has_come(stay.until));
        for stay in ended.collect::<Vec<_>>() {
            let Some(pod) = state.named("Pod", &stay.name) else {
                continue;
            };
            self.log(&format!("the owner gives up {}", stay.name));
            if stay.ends_with_consent {
                self.patch(pod, stay.pod.consent()).await?;
            } else {
                self.delete(pod, None).await?;
            }
        }
        Ok(())
    }

    /// Judges every pod of the scene that had something to lose, other than those of the actions and of the quorums.
    pub(super) fn judge_fragile_pods(&mut self) {
        let (history, ever) = (self.history, self.history.ever());
        let hooks: Vec<_> = self.stays.hooks.iter().collect();
        let mut pods = ever.all("Pod");
        pods.retain(|pod| {
            let is_judged = pod["metadata"]["namespace"] == NAMESPACE && rollout_of(pod).is_none();
            is_judged && is_fragile(history, pod)
        });
        for pod in pods {
            judge(
                &mut self.judge.findings,
                Rule::NothingIsDestroyed,
                (history, &hooks),
                pod,
                |_| None,
            );
        }
    }
}
