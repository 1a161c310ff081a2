//! Reads for reports, which go on without what the user may not read, and say so.

use std::collections::BTreeSet;

use drydock_drain::surge::Mode;
use drydock_drain::workloads::Workloads;
use k8s_openapi::api::coordination::v1::Lease;

use super::installation;
use crate::api::{Kind, Session};
use crate::controller::CONTROLLER;
use crate::doctor::DEFAULT_NAMESPACE;
use crate::error::Error;

/// Above this many namespaces, one list of all is tried first.
const FEW_NAMESPACES: usize = 10;

pub(super) struct Partial<'a> {
    session: &'a Session,
    /// What is left out, and why.
    pub(super) unread: BTreeSet<String>,
}

impl<'a> Partial<'a> {
    pub(super) const fn new(session: &'a Session) -> Self {
        Self {
            session,
            unread: BTreeSet::new(),
        }
    }

    pub(super) fn or_default<T: Default>(&mut self, what: &str, read: Result<T, Error>) -> Result<T, Error> {
        let why = match read {
            Err(error) if error.is_forbidden() => "forbidden",
            // Standalone mode does not serve everything.
            Err(error) if error.is_not_found() => "not served",
            read => return read,
        };
        self.unread.insert(format!("{what} ({why})"));
        Ok(T::default())
    }

    pub(super) async fn all<K: Kind>(&mut self, what: &str) -> Result<Vec<K>, Error> {
        let read = self.session.all(None).await;
        self.or_default(what, read)
    }

    /// At least the objects of these namespaces.
    pub(super) async fn within<K: Kind>(
        &mut self,
        what: &str,
        namespaces: &BTreeSet<&str>,
    ) -> Result<Vec<K>, Error> {
        if namespaces.len() > FEW_NAMESPACES
            && let Ok(all) = self.session.all(None).await
        {
            return Ok(all);
        }
        let mut all = Vec::new();
        for namespace in namespaces {
            let read = self.session.all(Some(namespace)).await;
            all.extend(self.or_default(what, read)?);
        }
        Ok(all)
    }

    pub(super) async fn workloads(&mut self, namespaces: &BTreeSet<&str>) -> Result<Workloads, Error> {
        Ok(Workloads::new(
            &self.within("deployments", namespaces).await?,
            &self.within("statefulsets", namespaces).await?,
            &self.within("autoscalers", namespaces).await?,
        ))
    }

    pub(super) async fn surge_mode(&mut self) -> Mode {
        let service = installation::service(self.session).await.ok().flatten();
        // Standalone mode has its Lease in `default`.
        let guesses = service
            .as_ref()
            .map_or(vec![DEFAULT_NAMESPACE, "default"], |(namespace, _)| {
                vec![namespace.as_str()]
            });
        for namespace in guesses {
            let lease = self.session.get::<Lease>(Some(namespace), CONTROLLER).await;
            if let Some(mode) = lease.ok().and_then(|lease| Mode::published(&lease.metadata)) {
                return mode;
            }
        }
        self.unread
            .insert(format!("the controller's --surge (assuming {})", Mode::default()));
        Mode::default()
    }
}
