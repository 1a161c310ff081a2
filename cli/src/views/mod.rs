//! Turns objects and results into text for the terminal, and into data for JSON and the web page. Nothing here calls the cluster.

pub(crate) mod data_loss;
pub(crate) mod explanation;
pub(crate) mod forecast;
pub(crate) mod other_drains;
pub(crate) mod preflight;
pub(crate) mod progress;
pub(crate) mod protected;
pub(crate) mod report;
pub(crate) mod rollout;
pub(crate) mod rollout_counts;
pub(crate) mod standing;
pub(crate) mod table;
pub(crate) mod unread;
