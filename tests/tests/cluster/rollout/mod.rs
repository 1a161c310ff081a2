//! Rollouts of kwok nodes, under the shipped roles.

mod admission;
mod crashes;
mod gates;
mod health;
mod history;
mod jobs;
mod operator;
mod order;
mod plain;
mod rbac;
mod triggers;
