//! What tenants cannot do to each other under the shipped roles.

mod names;
mod shares;
mod wildcards;
