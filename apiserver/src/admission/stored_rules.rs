//! Lets admission read the EvictionInterceptors and EvictionHooks that this server stores.

use std::sync::Arc;

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictioninterceptor::EvictionInterceptor;
use drydock_machinery::names::AllowedNames;
use drydock_proto::kinds::{Kind, evictionhook, evictioninterceptor};
use drydock_storage::Store;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::pod_interceptors::InterceptorRules;
use crate::cache::Scope;
use crate::error::ApiError;
use crate::registry::store::ResourceStore;

/// The stores of EvictionInterceptors and EvictionHooks, and the names that interceptors may have.
pub struct StoredInterceptorRules<S: Store> {
    interceptors: Arc<ResourceStore<S>>,
    hooks: Arc<ResourceStore<S>>,
    names: AllowedNames,
}

impl<S: Store> StoredInterceptorRules<S> {
    /// Picks the two stores out of `stores`; `None` if either is missing.
    pub fn of(stores: &[Arc<ResourceStore<S>>], names: AllowedNames) -> Option<Self> {
        let of = |kind: &Kind| {
            stores
                .iter()
                .find(|store| store.resource.plural == kind.plural)
                .cloned()
        };
        Some(Self {
            interceptors: of(&evictioninterceptor::KIND)?,
            hooks: of(&evictionhook::KIND)?,
            names,
        })
    }
}

impl<S: Store> InterceptorRules for StoredInterceptorRules<S> {
    fn all(&self) -> BoxFuture<'_, Result<Vec<EvictionInterceptor>, ApiError>> {
        self.interceptors.objects(Scope::All).boxed()
    }

    fn hooks(&self, namespace: &str) -> BoxFuture<'_, Result<Vec<EvictionHook>, ApiError>> {
        self.hooks.objects(Scope::Namespace(namespace.into())).boxed()
    }

    fn hook_names(&self, namespace: &str) -> BoxFuture<'_, Result<Vec<String>, ApiError>> {
        self.hooks.names(Scope::Namespace(namespace.into())).boxed()
    }

    fn names(&self) -> &AllowedNames {
        &self.names
    }
}
