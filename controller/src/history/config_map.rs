//! Reads and writes the `ConfigMap` that stores the history of drains.

use std::collections::BTreeMap;

use drydock_connect::objects::Api;
use drydock_drain::history::{CONFIG_MAP, History, UnreadableHistory};
use k8s_openapi::api::core::v1::{ConfigMap, ObjectReference};
use kube::Client;
use kube::api::{ObjectMeta, Patch, PatchParams, PostParams};
use serde_json::json;

use crate::runtime::api::{self, call};
use crate::runtime::events::object_reference;

/// Why the history is not written.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Api(#[from] api::Error),
    #[error(
        "the ConfigMap does not exist, and this controller may not create it: apply the chart or the manifests of this release"
    )]
    Missing,
    #[error("the ConfigMap is left as it is, since {0}")]
    NewerFormat(UnreadableHistory),
}

pub(super) struct HistoryConfigMap {
    api: Api<ConfigMap>,
    /// The resource version of the last read or write, which is the next write's precondition. At that version the `ConfigMap` is
    /// known not to be in a newer release's format, which must not be overwritten.
    version: Option<String>,
    /// The `ConfigMap` as the subject of Events; `None` until it has been read.
    pub(super) reference: Option<ObjectReference>,
}

impl HistoryConfigMap {
    pub(super) fn new(host: &Client, namespace: &str) -> Self {
        Self {
            api: Api::namespaced(host.clone(), namespace),
            version: None,
            reference: None,
        }
    }

    /// Whether [`Self::write`] may be called without calling [`Self::read`] first.
    pub(super) const fn is_current(&self) -> bool {
        self.version.is_some()
    }

    /// The resource version of the `ConfigMap` after the last read or write.
    pub(super) fn version(&self) -> Option<&str> {
        self.version.as_deref()
    }

    /// Whether the `ConfigMap` has to be read again: somebody else has changed or deleted it, or its version is unknown. A failed
    /// check does not count as a change.
    pub(super) async fn is_modified(&mut self) -> bool {
        let found = call(self.api.get_metadata_opt(CONFIG_MAP)).await;
        if found.is_ok_and(|found| found.and_then(|one| one.metadata.resource_version) != self.version) {
            self.version = None;
        }
        self.version.is_none()
    }

    /// Reads the history. The inner error means that the content is empty or corrupt, which the next write may repair.
    pub(super) async fn read(&mut self) -> Result<Result<History, UnreadableHistory>, Error> {
        let found = match call(self.api.get_opt(CONFIG_MAP)).await? {
            Some(found) => found,
            None => self.create().await?,
        };
        match History::from_data(found.data.as_ref()) {
            Err(later @ UnreadableHistory::NewerVersion(_)) => Err(Error::NewerFormat(later)),
            read => {
                self.reference = Some(object_reference(&found));
                self.version = found.metadata.resource_version;
                Ok(read)
            }
        }
    }

    /// Creates the `ConfigMap`, for standalone mode, in which Drydock runs without a real cluster. The chart's roles forbid this,
    /// since RBAC cannot limit `create` to one name.
    async fn create(&self) -> Result<ConfigMap, Error> {
        let empty = ConfigMap {
            metadata: ObjectMeta {
                name: Some(CONFIG_MAP.to_owned()),
                ..ObjectMeta::default()
            },
            ..ConfigMap::default()
        };
        match call(self.api.create(&PostParams::default(), &empty)).await {
            Err(error) if error.is_forbidden() => Err(Error::Missing),
            created => Ok(created?),
        }
    }

    /// Writes the data, unless the `ConfigMap` has changed since it was read or written.
    pub(super) async fn write(&mut self, data: &BTreeMap<String, String>) -> Result<(), Error> {
        let patch = json!({"metadata": {"resourceVersion": self.version.take()}, "data": data});
        let written = call(self.api.patch_metadata(
            CONFIG_MAP,
            &PatchParams::default(),
            &Patch::Merge(&patch),
        ))
        .await?;
        self.version = written.metadata.resource_version;
        Ok(())
    }
}
