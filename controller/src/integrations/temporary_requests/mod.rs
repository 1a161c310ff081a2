//! EvictionRequests (*requests*) that Drydock makes on behalf of other programs, such as `kubectl drain`. Such a program may stop
//! without notice.
//!
//! An annotation on the request says until when the eviction is wanted. For a requester that is set up through [`register`],
//! [`expiry`] withdraws the requester after that time. The requesters for taints and preemption withdraw by their own rules.
//!
//! Each `ExpiringRequester` uses server-side apply with its own field manager, so that its writes never touch the entries of
//! other requesters.

pub(crate) mod expiry;
pub(crate) mod metrics;
pub(crate) mod register;

use std::collections::BTreeMap;

use drydock_client::evictionrequest::{EvictionRequest, Requester};
use drydock_connect::objects::Api;
pub(crate) use drydock_drain::requests::temporary_requests::{EvictionAttempt, PodToRequest, recorded_name};
use kube::Client;
use kube::api::Preconditions;
use serde_json::{Map, Value, json};

use crate::cache::context::Context;
use crate::runtime::api::{self, Error};

/// A requester that Drydock adds to EvictionRequests on behalf of another program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ExpiringRequester {
    /// The name in `spec.requesters`.
    pub name: &'static str,
    /// The field manager for server-side apply.
    pub manager: &'static str,
    /// The key of this requester's annotation on the request. The value says who or what wants the eviction, and until when.
    pub annotation: &'static str,
}

/// The pod that the request targets. If the cache no longer has that pod, the result has no labels.
pub(crate) fn target_of(context: &Context, request: &EvictionRequest) -> PodToRequest {
    let namespace = request.metadata.namespace.clone().unwrap_or_default();
    let pod = request.spec.target.pod.clone().unwrap_or_default();
    let known = context.stores.pods.get(&namespace, &pod.name);
    match known.filter(|known| known.uid() == pod.uid) {
        Some(known) => PodToRequest::of(&known.metadata, &context.labels),
        None => PodToRequest {
            namespace,
            name: pod.name,
            uid: pod.uid,
            labels: BTreeMap::new(),
        },
    }
}

/// Deletes a request unless it has changed, so that its pod can get a new one.
pub(crate) async fn delete(requests: &Api<EvictionRequest>, request: &EvictionRequest) -> Result<(), Error> {
    let preconditions = Preconditions {
        uid: request.metadata.uid.clone(),
        resource_version: request.metadata.resource_version.clone(),
    };
    match api::delete(
        requests,
        request.metadata.name.as_deref().unwrap_or_default(),
        preconditions,
    )
    .await
    {
        Err(error) if error.is_not_found() => Ok(()),
        deleted => deleted,
    }
}

impl ExpiringRequester {
    /// The eviction attempt that this requester's annotation and its entry in `spec.requesters` record. `None` if the annotation
    /// is missing or malformed.
    pub(crate) fn recorded_attempt(self, request: &EvictionRequest) -> Option<EvictionAttempt> {
        let annotations = request.metadata.annotations.as_ref()?;
        let entry = request
            .spec
            .requesters
            .iter()
            .find(|entry| entry.name == self.name);
        Some(EvictionAttempt {
            grace_period_seconds: entry.and_then(|entry| entry.grace_period_seconds),
            deadline: entry.and_then(|entry| Some(entry.deadline.as_ref()?.0)),
            ignore_budgets_after: entry.and_then(|entry| Some(entry.ignore_budgets_after.as_ref()?.0)),
            ..serde_json::from_str(annotations.get(self.annotation)?).ok()?
        })
    }

    /// Whether this requester is listed in the request.
    pub(crate) fn is_requester(self, request: &EvictionRequest) -> bool {
        let mut requesters = request.spec.requesters.iter();
        requesters.any(|requester| requester.name == self.name)
    }

    /// Whether this requester cannot join the request, because drydock-apiserver rejects new requesters while the request's
    /// cancellation is forbidden.
    pub(crate) fn is_locked_out(self, request: &EvictionRequest) -> bool {
        !request.is_finished() && request.is_cancellation_forbidden() && !self.is_requester(request)
    }

    /// Creates or joins the pod's request, and records `asked` in this requester's annotation.
    ///
    /// `existing` is the pod's current request, which is replaced if it has finished. If this requester is [locked
    /// out](Self::is_locked_out) of that request, the requester is not added to `spec.requesters`, but its annotation is still
    /// written.
    ///
    /// # Errors
    ///
    /// The API call failed. The error is a conflict if somebody else has meanwhile changed the finished request, or replaced it.
    pub(crate) async fn request(
        self,
        drydock: &Client,
        target: &PodToRequest,
        asked: &EvictionAttempt,
        existing: Option<&EvictionRequest>,
    ) -> Result<(), Error> {
        let entry = asked.entry(self.name);
        self.join(drydock, target, entry, json!(asked).to_string(), existing)
            .await
    }

    /// As [`request`](Self::request), but the caller supplies the entry for `spec.requesters`, and the annotation's value as
    /// `note`.
    pub(crate) async fn join(
        self,
        drydock: &Client,
        target: &PodToRequest,
        entry: Requester,
        note: String,
        existing: Option<&EvictionRequest>,
    ) -> Result<(), Error> {
        let requests: Api<EvictionRequest> = Api::namespaced(drydock.clone(), &target.namespace);
        if let Some(ended) = existing.filter(|request| request.is_finished()) {
            delete(&requests, ended).await?;
        }
        let is_locked_out = existing.is_some_and(|request| self.is_locked_out(request));
        let entry = (!is_locked_out).then_some(&entry);
        let manifest = target.manifest(Map::new(), entry, Some((self.annotation, &note)));
        self.apply(&requests, target, &manifest).await
    }

    /// Removes this requester and its annotation from the request. While the request's cancellation is forbidden, the requester's
    /// name stays in `spec.requesters`.
    ///
    /// # Errors
    ///
    /// The API call failed. The error is a conflict if the request has changed or is gone, but 422 if a new request has
    /// replaced it.
    pub(crate) async fn withdraw(
        self,
        drydock: &Client,
        request: &EvictionRequest,
        target: &PodToRequest,
    ) -> Result<(), Error> {
        self.withdraw_with_annotation(drydock, request, target, None)
            .await
    }

    /// As [`withdraw`](Self::withdraw), but if `note` is given, the annotation stays and gets that value.
    pub(crate) async fn withdraw_with_annotation(
        self,
        drydock: &Client,
        request: &EvictionRequest,
        target: &PodToRequest,
        note: Option<String>,
    ) -> Result<(), Error> {
        let requests: Api<EvictionRequest> = Api::namespaced(drydock.clone(), &target.namespace);
        // Withdraw by a server-side apply, which removes the fields that this manager owned and now omits. The UID keeps the
        // apply from creating the request, and the resource version keeps it from withdrawing from a request that was just
        // renewed.
        let preconditions = json!({
            "uid": request.metadata.uid,
            "resourceVersion": request.metadata.resource_version,
        });
        let preconditions = preconditions.as_object().cloned().unwrap_or_default();
        let must_stay = request.is_cancellation_forbidden() && self.is_requester(request);
        let entry = must_stay.then(|| Requester::named(self.name));
        let annotation = note.as_deref().map(|note| (self.annotation, note));
        let manifest = target.manifest(preconditions, entry.as_ref(), annotation);
        self.apply(&requests, target, &manifest).await
    }

    /// Applies `manifest`, and adds the labels that the request inherits from its pod, so that they need no separate write. If
    /// another field manager has set those labels to other values, applies `manifest` without them.
    async fn apply(
        self,
        requests: &Api<EvictionRequest>,
        target: &PodToRequest,
        manifest: &Value,
    ) -> Result<(), Error> {
        match api::apply(
            requests,
            &target.uid,
            self.manager,
            &target.labeled(manifest.clone()),
        )
        .await
        {
            Err(error) if error.is_field_conflict() => {}
            applied => return applied.map(drop),
        }
        api::apply(requests, &target.uid, self.manager, manifest).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use drydock_drain::requests::request_labels::RequestLabels;
    use jiff::Timestamp;

    use super::*;
    use crate::fixtures::{api_double, failure, pod, typed};

    const TEST_REQUESTER: ExpiringRequester = ExpiringRequester {
        name: "party.example.com",
        manager: "party",
        annotation: "party.example.com/asked",
    };

    #[test]
    fn asking_again_renews_after_a_third_of_the_lifetime() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let lifetime = Duration::from_mins(15);
        let asked = EvictionAttempt::now(&"ä".repeat(200), at(0), lifetime);
        assert_eq!((asked.user.len(), asked.until), (252, at(900)));
        assert!(asked.is_fresh(at(300), lifetime));
        assert!(!asked.is_fresh(at(301), lifetime));
        // A caller with a longer lifetime, such as the descheduler, must renew even an attempt that was just recorded.
        assert!(!asked.is_fresh(at(0), Duration::from_hours(2)));
        let annotation = serde_json::to_string(&asked).unwrap();
        let mut request: EvictionRequest = typed(json!({"metadata": {"name": "uid-1"}}));
        request.metadata.annotations = Some([(TEST_REQUESTER.annotation.to_owned(), annotation)].into());
        assert_eq!(TEST_REQUESTER.recorded_attempt(&request), Some(asked));
        request.metadata.annotations = Some([(TEST_REQUESTER.annotation.to_owned(), "{".to_owned())].into());
        assert_eq!(TEST_REQUESTER.recorded_attempt(&request), None);
    }

    #[tokio::test]
    async fn requests_have_the_labels_of_their_pods_unless_somebody_gave_them_others() {
        let labels = json!({"app": "web", "argocd.argoproj.io/instance": "shop"});
        let web = pod(&json!({"metadata": {"labels": labels}}));
        let target = PodToRequest::of(&web.metadata, &RequestLabels::default());
        let asked = EvictionAttempt::now("admin", Timestamp::UNIX_EPOCH, Duration::from_mins(15));
        for is_taken in [false, true] {
            let (clients, received) = api_double(move |request| {
                if is_taken && !request.body["metadata"]["labels"].is_null() {
                    let cause =
                        json!({"reason": "FieldManagerConflict", "message": "conflict with \"other\""});
                    return failure(409, "Conflict", "conflict", json!({"causes": [cause]}));
                }
                (200, request.body.clone())
            });
            TEST_REQUESTER
                .request(&clients.drydock, &target, &asked, None)
                .await
                .unwrap();
            let received = received.lock().unwrap();
            let metadata = &received.last().unwrap().body["metadata"];
            let expected = if is_taken {
                Value::Null
            } else {
                json!({"app": "web", "velero.io/exclude-from-backup": "true"})
            };
            assert_eq!(metadata["labels"], expected);
            assert!(metadata["annotations"][TEST_REQUESTER.annotation].is_string());
            assert_eq!(received.len(), 1 + usize::from(is_taken));
        }
    }
}
