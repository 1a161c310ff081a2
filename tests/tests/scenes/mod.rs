//! Generated drains and their checks. The cluster suite plays them on a real control plane, and the simulator in virtual time.
//!
//! | term | meaning |
//! | --- | --- |
//! | [`scene`] | a few nodes, and *apps*: workloads with their PDBs and hooks |
//! | stage | the cluster in which scenes run; each suite has its own `crate::stage` |
//! | [`trial`] | a scene while it runs: [`setup`] builds it, and [`application`] acts as its kubelets and pods |
//! | [`history`] | every change of a trial's objects and every call of a hook, which is all that the checks read |
//! | [`plot`] | a scene, the program that drains it with the calls in [`moves`], and one change in mid-drain |
//! | [`twins`] | a plot that runs twice, with Drydock and without, to compare the two |
//! | [`story`] | a scene and a list of timed *acts*, such as drains, failed probes and faults of the controller, judged by rules |
//! | [`fragile`] | a pod that lacks a controller or has an emptyDir |
//! | to serve | of a pod: to be ready and not terminating |

pub(crate) mod application;
pub(crate) mod downtime;
pub(crate) mod findings;
pub(crate) mod fragile;
pub(crate) mod history;
pub(crate) mod moves;
pub(crate) mod play;
pub(crate) mod plot;
pub(crate) mod rest;
pub(crate) mod scene;
pub(crate) mod setup;
pub(crate) mod story;
mod summary;
pub(crate) mod tally;
pub(crate) mod trial;
pub(crate) mod twins;
