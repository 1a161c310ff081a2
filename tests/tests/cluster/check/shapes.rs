//! Workloads that need one particular combination of settings, which a random draw would rarely produce.

use super::app::{App, Budget, NODES, Quirk};

/// How many shapes a scene has. Consecutive seeds take consecutive rows of [`SHAPES`], so a few seeds cover all.
pub(super) const PER_SCENE: usize = 8;

/// The kind, the replicas, the quirk, whether the workload has `surge: always`, and its PDB.
type Shape = (&'static str, usize, Quirk, bool, Option<Budget>);

/// Seed 0 has the first rows, which wait for no timeout longer than a second.
const SHAPES: &[Shape] = &[
    ("Pod", 1, Quirk::Busy, false, None),
    ("Pod", 1, Quirk::HookWithoutPort, false, None),
    ("StatefulSet", 1, Quirk::Full, true, None),
    ("Deployment", 1, Quirk::ControlsPod, false, None),
    ("Deployment", 1, Quirk::SharedVolume, false, None),
    ("Deployment", 1, Quirk::OnlyNode, false, None),
    ("Deployment", 1, Quirk::OtherController, false, None),
    (
        "Deployment",
        NODES,
        Quirk::SidecarHostPort,
        false,
        Some(Budget::MinAvailable(NODES)),
    ),
    ("StatefulSet", 2, Quirk::None, true, None),
    ("Deployment", 1, Quirk::Insecure, true, None),
    (
        "Deployment",
        2,
        Quirk::Insecure,
        false,
        Some(Budget::MinAvailable(1)),
    ),
    ("Deployment", 1, Quirk::Repelled, true, None),
    ("Pod", 1, Quirk::Awaited, false, None),
    ("Pod", 1, Quirk::HookWithoutCronJob, false, None),
    ("StatefulSet", NODES, Quirk::Tight, true, None),
    ("Deployment", 1, Quirk::SharedVolume, true, None),
    ("Deployment", 2, Quirk::HostPort, false, None),
    (
        "Deployment",
        NODES,
        Quirk::HostPort,
        false,
        Some(Budget::MinAvailable(NODES)),
    ),
    ("Deployment", 1, Quirk::OnlyNode, true, None),
    ("Deployment", 2, Quirk::NoSurge, true, None),
    (
        "Deployment",
        1,
        Quirk::None,
        true,
        Some(Budget::MaxUnavailable(0)),
    ),
    ("Deployment", 1, Quirk::None, false, Some(Budget::All)),
    ("Deployment", 1, Quirk::BesidePinned, false, None),
    ("Deployment", 2, Quirk::SidecarHostPort, false, None),
    ("Deployment", 1, Quirk::ControlsPod, true, None),
    ("Deployment", 1, Quirk::ControlsDeployment, false, None),
    (
        "Deployment",
        1,
        Quirk::ControlsDeployment,
        false,
        Some(Budget::MinAvailable(1)),
    ),
    ("Rollout", 1, Quirk::None, false, Some(Budget::MinAvailable(1))),
    ("Rollout", 1, Quirk::RoutedCanary, false, None),
    ("Rollout", 2, Quirk::None, false, Some(Budget::MaxUnavailable(1))),
    ("Rollout", NODES, Quirk::HostPort, false, None),
    ("Rollout", 1, Quirk::None, false, None),
    ("Deployment", 1, Quirk::ScopedQuota, true, None),
    ("Deployment", 1, Quirk::Tolerant, false, None),
    (
        "StatefulSet",
        NODES,
        Quirk::StuckUpdate,
        false,
        Some(Budget::MinAvailable(1)),
    ),
    (
        "Deployment",
        2,
        Quirk::RaisedDefault,
        false,
        Some(Budget::MinAvailable(1)),
    ),
    ("Deployment", 1, Quirk::SharedQuota, true, None),
    ("Deployment", 2, Quirk::ZoneSpread, false, None),
    ("Deployment", 1, Quirk::HardSpread, true, None),
    ("Deployment", NODES, Quirk::HardSpread, false, None),
    (
        "Deployment",
        NODES,
        Quirk::OnePerNode,
        false,
        Some(Budget::MinAvailable(NODES - 1)),
    ),
    ("Deployment", NODES, Quirk::HostPort, true, None),
    ("Deployment", 4, Quirk::AllAtOnce, true, None),
    ("Deployment", 1, Quirk::Paused, true, None),
];

/// The shapes of this seed, with the workloads that they need.
pub(super) fn of_seed(seed: u64, random: &mut fastrand::Rng) -> Vec<App> {
    let first = usize::try_from(seed).unwrap_or_default() % SHAPES.len() * PER_SCENE;
    let rows = SHAPES.iter().enumerate().cycle().skip(first).take(PER_SCENE);
    let mut apps = Vec::new();
    for (row, &(kind, replicas, quirk, is_always, budget)) in rows {
        let app = App {
            name: format!("shape{row}"),
            kind,
            replicas,
            budget,
            quirk,
            is_always,
            node: quirk.first_node(replicas, random),
        };
        apps.extend((quirk == Quirk::BesidePinned).then(|| App {
            name: app.neighbour(),
            quirk: Quirk::Pinned,
            ..app
        }));
        apps.extend((quirk == Quirk::SharedQuota).then(|| App {
            name: app.neighbour(),
            ..app
        }));
        apps.extend((1..NODES).filter(|_| quirk == Quirk::Repelled).map(|node| App {
            name: format!("{}-{node}", app.neighbour()),
            quirk: Quirk::Repels,
            is_always: false,
            node,
            ..app
        }));
        apps.push(app);
    }
    // Pod Security holds for the whole namespace, and forbids host ports too.
    if apps.iter().any(|app| app.quirk == Quirk::Insecure) {
        apps.retain(|app| !app.quirk.has_host_port());
    }
    apps
}
