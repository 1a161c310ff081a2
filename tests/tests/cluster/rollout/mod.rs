//! Rollouts of kwok nodes, under the shipped roles.

mod admission;
mod crashes;
mod history;
mod operator;
mod plain;
mod rbac;
mod triggers;
