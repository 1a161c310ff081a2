//! The process: flags, start and shutdown, and the list of controllers.

pub mod config;
pub mod controllers;
pub mod endpoints;
pub mod health;
pub mod machine;
mod replica;
pub mod server;
#[cfg(test)]
mod tests;
