//! The parsed form of an HTTP request: its verb, resource, options and user, and the warnings and audit data collected for it.

pub mod audit;
pub mod context;
pub mod freshness;
pub mod info;
pub mod negotiate;
pub mod options;
pub mod projection;
pub mod query;
pub mod user;
pub mod warnings;

pub use self::{
    audit::{AuditLevel, AuditRecord},
    context::RequestContext,
    info::{RequestInfo, ResourceRequest, Verb},
    query::Query,
    user::UserInfo,
    warnings::Warnings,
};
