//! What a prediction is given, and the compact forms and lookups that it makes of that. Start at [`facts`].

pub(super) mod defaults;
pub(super) mod facts;
pub(super) mod index;
pub(super) mod memo;
pub(super) mod parsed_pod;
pub(super) mod pod_security;
pub(super) mod pod_summary;
pub(super) mod resources;
pub(super) mod scope;
pub(super) mod serving;
