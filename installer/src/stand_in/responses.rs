//! What the stand-in responds. It is the same for every client and contains no stored data, so nobody is authenticated.

use drydock_client::GROUP;
use drydock_drain::stand_in::{CAUSE, MESSAGE, VERB};
use drydock_proto::kinds::KINDS;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderValue, IF_NONE_MATCH};
use http::request::Parts;
use http::{Method, Response, StatusCode};
use serde_json::{Value, json};

pub(super) fn respond(request: &Parts) -> Response<String> {
    let (status, body) = document(request).unwrap_or_else(|| {
        let status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {},
            "status": "Failure", "reason": "ServiceUnavailable", "code": 503, "message": MESSAGE,
            "details": {"causes": [{"reason": CAUSE}]},
        });
        (StatusCode::SERVICE_UNAVAILABLE, Some(status))
    });
    let mut response = Response::new(body.map_or_default(|body| body.to_string()));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// The response to a request that does not get 503.
///
/// The index `/openapi/v3` does: kube-apiserver then keeps the server's, whereas after a 404 it would never ask for it again.
fn document(request: &Parts) -> Option<(StatusCode, Option<Value>)> {
    if request.method != Method::GET {
        return None;
    }
    let segments: Vec<&str> = request.uri.path().trim_matches('/').split('/').collect();
    match segments[..] {
        // kube-apiserver then asks for each version. After a 503 it would mark the group as stale.
        ["apis"] => Some((StatusCode::NOT_ACCEPTABLE, None)),
        ["apis", GROUP, version] => Some((StatusCode::OK, Some(discovery(version)?))),
        // kube-apiserver keeps the server's document.
        ["openapi", "v2"] if request.headers.contains_key(IF_NONE_MATCH) => {
            Some((StatusCode::NOT_MODIFIED, None))
        }
        // kube-apiserver forwards these, and clients that load every document of the index fail if one does.
        ["openapi", "v3", "apis", GROUP, version] => {
            let empty = json!({
                "openapi": "3.0.0", "info": { "title": "Drydock", "version": version },
                "paths": {}, "components": { "schemas": {} },
            });
            Some((StatusCode::OK, Some(empty)))
        }
        _ => None,
    }
}

/// The resources keep their names, so that clients report the outage and not an unknown kind.
fn discovery(version: &str) -> Option<Value> {
    let mut resources = Vec::new();
    for kind in KINDS {
        for served in kind.versions.iter().filter(|served| served.name == version) {
            let names = served.alias.map_or(kind.names(), |alias| alias.names);
            resources.push(json!({
                "name": names.plural, "singularName": names.singular, "kind": names.kind, "shortNames": names.short_names,
                "categories": kind.categories, "namespaced": kind.is_namespaced(), "verbs": [VERB],
            }));
        }
    }
    (!resources.is_empty()).then(|| {
        json!({
            "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": format!("{GROUP}/{version}"), "resources": resources,
        })
    })
}

#[cfg(test)]
mod tests {
    use drydock_drain::stand_in::has_answered;

    use super::*;

    fn call(method: &str, path: &str) -> (u16, Value) {
        let request = http::Request::builder().method(method).uri(path).body(());
        let response = respond(&request.unwrap().into_parts().0);
        (
            response.status().as_u16(),
            serde_json::from_str(response.body()).unwrap(),
        )
    }

    #[test]
    fn discovery_has_the_resources_of_the_server_with_one_verb() {
        let names = |list: &Value| {
            let resources = list["resources"].as_array().unwrap().iter();
            let keys = ["name", "singularName", "kind", "namespaced", "categories"];
            let mut names: Vec<String> = resources
                .filter(|resource| resource["singularName"] != "")
                .map(|resource| {
                    json!([keys.map(|key| &resource[key]), resource["shortNames"][0]]).to_string()
                })
                .collect();
            names.sort();
            names
        };
        for (version, served) in [
            (
                "v1alpha3",
                include_str!("../../../apiserver/src/openapi/golden/discovery-v1alpha3.json"),
            ),
            (
                "v1alpha1",
                include_str!("../../../apiserver/src/openapi/golden/discovery-v1alpha1.json"),
            ),
        ] {
            let served: Value = serde_json::from_str(served).unwrap();
            let (status, own) = call("GET", &format!("/apis/{GROUP}/{version}/?timeout=32s"));
            assert_eq!((status, &own["groupVersion"]), (200, &served["groupVersion"]));
            assert_eq!(names(&own), names(&served));
            let mut resources = own["resources"].as_array().unwrap().iter();
            assert!(resources.all(|resource| resource["verbs"] == json!(["deletecollection"])));
            assert!(has_answered(&own) && !has_answered(&served));
        }
    }

    #[test]
    fn everything_else_is_unavailable_and_never_not_found() {
        for (method, path) in [
            ("GET", "/apis/coordination.k8s.io/v1alpha3/nodemaintenances"),
            (
                "GET",
                "/apis/coordination.k8s.io/v1alpha3/nodemaintenances?watch=true",
            ),
            (
                "GET",
                "/apis/coordination.k8s.io/v1alpha1/namespaces/a/evacuations/b",
            ),
            (
                "DELETE",
                "/apis/coordination.k8s.io/v1alpha3/namespaces/a/evictionrequests",
            ),
            ("POST", "/apis/coordination.k8s.io/v1alpha3"),
            ("GET", "/apis/coordination.k8s.io/v9"),
            ("GET", "/openapi/v2"),
            ("GET", "/openapi/v3"),
            ("GET", "/"),
        ] {
            let (status, body) = call(method, path);
            assert_eq!(
                (status, body["message"].as_str()),
                (503, Some(MESSAGE)),
                "{method} {path}"
            );
        }
    }
}
