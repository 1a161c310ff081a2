//! The routes of the web page's HTTP server, and the checks that keep other users and other web sites out.

use http::header::{self, HeaderValue};
use http::{Method, Request, Response, StatusCode};

const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// The page's static files, each as its path, media type and content.
const ASSETS: [(&str, &str, &str); 4] = [
    (
        "",
        "text/html; charset=utf-8",
        include_str!("../../../ui/index.html"),
    ),
    ("icon.svg", "image/svg+xml", include_str!("../../../ui/icon.svg")),
    (
        "main.css",
        "text/css; charset=utf-8",
        include_str!("../../../ui/bundle/main.css"),
    ),
    (
        "main.js",
        "text/javascript; charset=utf-8",
        include_str!("../../../ui/bundle/main.js"),
    ),
];

/// All that the page can ask about the cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Query {
    /// The page's state. Holds the cache revision that the browser already has, if any. If that revision is still current, the
    /// response is empty.
    State(Option<u64>),
    /// A summary of what the `check` command finds.
    Check,
    /// A summary of past drains, as in the `report` command.
    Report,
    Node(String),
    Maintenance(String),
    /// The details of a pod, given by its namespace and name.
    Pod(String, String),
}

#[derive(Debug)]
pub(super) enum Route {
    /// An asset or a rejection.
    Fixed(Response<String>),
    Query(Query),
}

pub(super) fn route<B>(request: &Request<B>, token: &str) -> Route {
    let reject = |status, why: &str| Route::Fixed(text(status, why.to_owned()));
    if !is_for_loopback(request) {
        return reject(
            StatusCode::FORBIDDEN,
            "The Host header must be 127.0.0.1 or localhost.",
        );
    }
    let path = request.uri().path().strip_prefix('/');
    let path = path.map(|path| {
        path.split_once('/')
            .map_or((path, None), |(token, rest)| (token, Some(rest)))
    });
    let Some((_, path)) = path.filter(|(given, _)| equal_in_constant_time(given, token)) else {
        return reject(
            StatusCode::FORBIDDEN,
            "Wrong token. Open the whole URL that kubectl drydock ui printed.",
        );
    };
    if request.method() != Method::GET {
        let mut response = text(
            StatusCode::METHOD_NOT_ALLOWED,
            "This page is read-only.".to_owned(),
        );
        response
            .headers_mut()
            .insert(header::ALLOW, HeaderValue::from_static("GET"));
        return Route::Fixed(response);
    }
    // The page's own URLs are relative, so they carry the token only if a slash follows it.
    let Some(path) = path else {
        let query = request.uri().query().map(|query| format!("?{query}"));
        let mut response = text(StatusCode::TEMPORARY_REDIRECT, String::new());
        let location = HeaderValue::try_from(format!("/{token}/{}", query.unwrap_or_default()));
        response
            .headers_mut()
            .extend(location.map(|value| (header::LOCATION, value)));
        return Route::Fixed(response);
    };
    if let Some((_, media_type, content)) = ASSETS.into_iter().find(|asset| asset.0 == path) {
        return Route::Fixed(response(StatusCode::OK, media_type, content.to_owned()));
    }
    Route::Query(match path.split('/').collect::<Vec<_>>()[..] {
        ["state"] => Query::State(
            request
                .uri()
                .query()
                .and_then(|query| query.strip_prefix("known=")?.parse().ok()),
        ),
        ["check"] => Query::Check,
        ["report"] => Query::Report,
        ["node", name] if is_name(name) => Query::Node(name.to_owned()),
        ["maintenance", name] if is_name(name) => Query::Maintenance(name.to_owned()),
        ["pod", namespace, name] if is_name(namespace) && is_name(name) => {
            Query::Pod(namespace.to_owned(), name.to_owned())
        }
        _ => return reject(StatusCode::NOT_FOUND, "Not found."),
    })
}

/// Whether the `Host` header names loopback. This check stops DNS rebinding. Any port is accepted, because an SSH tunnel can
/// change it.
fn is_for_loopback<B>(request: &Request<B>) -> bool {
    let mut hosts = request
        .headers()
        .get_all(header::HOST)
        .iter()
        .map(HeaderValue::to_str);
    let (Some(Ok(host)), None) = (hosts.next(), hosts.next()) else {
        return false;
    };
    let (name, port) = host.split_once(':').unwrap_or((host, "80"));
    matches!(name, "127.0.0.1" | "localhost") && port.parse::<u16>().is_ok()
}

fn equal_in_constant_time(given: &str, token: &str) -> bool {
    let pairs = given.bytes().zip(token.bytes());
    given.len() == token.len() && pairs.fold(0, |bits, (a, b)| std::hint::black_box(bits | (a ^ b))) == 0
}

/// Whether this is a valid object name. It must be checked, since it becomes part of a URL's path at the API server.
fn is_name(name: &str) -> bool {
    drydock_machinery::names::dns_subdomain_errors(name).is_empty()
}

pub(crate) fn text(status: StatusCode, body: String) -> Response<String> {
    response(status, "text/plain; charset=utf-8", body)
}

pub(crate) fn json(data: &impl serde::Serialize) -> Response<String> {
    match serde_json::to_string(data) {
        Ok(body) => response(StatusCode::OK, "application/json", body),
        Err(error) => text(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}

fn response(status: StatusCode, media_type: &'static str, body: String) -> Response<String> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    for (name, value) in [
        ("content-type", media_type),
        ("content-security-policy", POLICY),
        ("cache-control", "no-store"),
        ("cross-origin-resource-policy", "same-origin"),
        ("referrer-policy", "no-referrer"),
        ("x-content-type-options", "nosniff"),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const HOST: &[&str] = &["127.0.0.1:8080"];
    const PATHS: [&str; 6] = ["", "main.js", "state", "check", "node/a", "pod/shop/db-0"];

    fn routed(method: &str, hosts: &[&str], path: &str) -> Route {
        let request = Request::builder().method(method).uri(path);
        let request = hosts
            .iter()
            .fold(request, |request, host| request.header("host", *host));
        route(&request.body(()).unwrap(), "secret")
    }

    fn respond(method: &str, hosts: &[&str], path: &str) -> Response<String> {
        match routed(method, hosts, path) {
            Route::Fixed(response) => response,
            Route::Query(_) => json(&()),
        }
    }

    #[test]
    fn every_route_needs_the_token() {
        for path in PATHS {
            for prefix in ["", "/", "/secre", "/secrets", "/Secret", "/x/secret"] {
                let response = respond("GET", HOST, &format!("{prefix}/{path}"));
                assert_eq!(response.status(), 403, "{prefix}/{path}");
                assert!(!response.body().contains("secret"));
            }
        }
    }

    #[test]
    fn only_the_right_token_gets_its_missing_slash() {
        let response = respond("GET", HOST, "/secret?filter=a");
        assert_eq!(response.status(), 307);
        assert_eq!(response.headers()["location"], "/secret/?filter=a");
        for path in ["/secre", "/secrets", "/"] {
            assert_eq!(respond("GET", HOST, path).status(), 403, "{path}");
        }
    }

    #[test]
    fn every_route_needs_one_loopback_host() {
        for (hosts, status) in [
            (HOST, 200),
            (&["localhost"], 200),
            (&[], 403),
            (&["example.com:8080"], 403),
            (&["localhost.example.com"], 403),
            (&["localhost:1@example.com"], 403),
            (&["localhost", "example.com"], 403),
        ] {
            for path in PATHS {
                assert_eq!(
                    respond("GET", hosts, &format!("/secret/{path}")).status(),
                    status,
                    "{hosts:?} {path}"
                );
            }
        }
    }

    #[test]
    fn only_get_is_allowed() {
        for method in ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "CONNECT"] {
            for path in PATHS {
                assert_eq!(respond(method, HOST, &format!("/secret/{path}")).status(), 405);
            }
        }
    }

    #[test]
    fn only_fixed_queries_with_valid_names_reach_the_cluster() {
        for path in [
            "api/v1/secrets",
            "node/",
            "node/..",
            "node/a/proxy",
            "pod/../a",
            "pod/a/b%2Flog",
            "../main.js",
        ] {
            assert_eq!(
                respond("GET", HOST, &format!("/secret/{path}")).status(),
                404,
                "{path}"
            );
        }
        for (path, expected) in [
            ("/secret/state?known=7", Query::State(Some(7))),
            ("/secret/state?known=", Query::State(None)),
            (
                "/secret/pod/a/b.c?watch=1",
                Query::Pod("a".to_owned(), "b.c".to_owned()),
            ),
        ] {
            assert_matches!(routed("GET", HOST, path), Route::Query(query) if query == expected, "{path}");
        }
    }

    #[test]
    fn every_response_forbids_inline_and_foreign_content() {
        for path in [
            "/",
            "/secret/",
            "/secret/icon.svg",
            "/secret/state",
            "/secret/missing",
        ] {
            let response = respond("GET", HOST, path);
            let policy = response.headers()["content-security-policy"].to_str().unwrap();
            assert!(policy.contains("default-src 'none'") && policy.contains("frame-ancestors 'none'"));
            for source in policy
                .split("; ")
                .flat_map(|directive| directive.split(' ').skip(1))
            {
                assert!(["'none'", "'self'", "'script'"].contains(&source), "{source}");
            }
            assert_eq!(response.headers()["referrer-policy"], "no-referrer");
            assert_eq!(response.headers()["x-content-type-options"], "nosniff");
        }
    }
}
