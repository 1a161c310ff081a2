mod actions;
mod failures;
mod simulation;
mod starts;
mod trigger_simulation;
mod triggers;
mod world;
