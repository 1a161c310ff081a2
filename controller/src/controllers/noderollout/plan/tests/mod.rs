mod actions;
mod failures;
mod simulation;
mod starts;
mod world;
