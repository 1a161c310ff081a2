//! The process: flags, start and shutdown, and the list of controllers.

pub mod config;
mod controllers;
mod endpoints;
mod health;
pub mod machine;
mod replica;
pub mod server;
#[cfg(test)]
mod tests;
