//! What a proxy or an overloaded server responds, and objects beyond the limits.

use std::time::Duration;

use kube::api::DeleteParams;
use tokio::time::{Instant, timeout};

use super::*;

#[tokio::test]
async fn only_2xx_with_a_document_of_kubernetes_is_a_success() {
    let pod = named("a", "1").to_string();
    for (code, body, expected) in [
        (403, "Zugriff f\0r Sie gesperrt", Some(403)),
        (503, "\0", Some(503)),
        (401, r#"{"message":"Unauthorized"}"#, Some(401)),
        (502, r#"{"code":404,"reason":"NotFound"}"#, Some(502)),
        (302, &pod, Some(302)),
        (404, "<html>Not Found</html>", None),
        (404, r#"{"message":"no route"}"#, None),
        (200, "<html>Blocked</html>", None),
        (200, r#"{"error":"blocked"}"#, None),
        (200, r#"["kind","Pod"]"#, None),
        (200, &pod[..pod.len() - 1], None),
        (204, "", None),
    ] {
        let pods = Api::<Pod>::namespaced(server(vec![(code, body.to_owned()); 3]).0, "shop");
        for error in [
            pods.get_opt("a").await.unwrap_err(),
            pods.list(&ListParams::default()).await.unwrap_err(),
            pods.delete("a", &DeleteParams::default()).await.unwrap_err(),
        ] {
            let found = match error {
                kube::Error::Api(status) => Some(status.code),
                _ => None,
            };
            assert_eq!(found, expected, "{code} {body}");
        }
    }
}

/// Runs a watcher for two minutes. The server gives one response to every list, and one to every watch, each with this
/// `Retry-After`. Returns when each list came, and each watch.
async fn calls(to_list: (u16, String), to_watch: (u16, String), retry_after: u32) -> [Vec<Instant>; 2] {
    let calls = Arc::new(Mutex::new([Vec::new(), Vec::new()]));
    let received = Arc::clone(&calls);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let is_watch = request.uri().query().unwrap().contains("watch=true");
        let times = &mut received.lock().unwrap()[usize::from(is_watch)];
        times.push(Instant::now());
        assert!(times.len() < 1000, "the watcher never pauses");
        let (code, body) = if is_watch { &to_watch } else { &to_list }.clone();
        let response = http::Response::builder()
            .status(code)
            .header("retry-after", retry_after);
        std::future::ready(response.body(Body::from(body.into_bytes())))
    });
    let watcher = Api::<Pod>::all(Client::new(service, "default")).watcher(Config::default());
    timeout(Duration::from_mins(2), Box::pin(watcher.count()))
        .await
        .unwrap_err();
    calls.lock().unwrap().clone()
}

#[tokio::test(start_paused = true)]
async fn every_failing_watch_backs_off_and_only_some_list_again() {
    let error = |code: u16| events(&[("ERROR", json!({"code": code}))]);
    let bookmark = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"resourceVersion": "1"}});
    for (to_watch, watches_per_list) in [
        ((200, String::new()), None),
        (events(&[("BOOKMARK", bookmark)]), None),
        ((429, String::new()), None),
        ((302, String::new()), None),
        (error(429), None),
        ((410, String::new()), Some(1)),
        (error(410), Some(1)),
        (error(500), Some(3)),
        ((200, "<html>\n<body>Blocked\n".to_owned()), Some(3)),
    ] {
        let [lists, watches] = calls(list(&[]), to_watch.clone(), 0)
            .await
            .map(|times| times.len());
        assert!((9..=11).contains(&watches), "{watches} watches: {to_watch:?}");
        assert_eq!(
            lists,
            watches_per_list.map_or(1, |count| watches.div_ceil(count)),
            "{to_watch:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn lists_and_watches_wait_as_long_as_the_server_asks_and_then_longer() {
    let busy = (429, "Too many requests, please try again later.".to_owned());
    let [lists, _] = calls(busy.clone(), busy.clone(), 8).await;
    let [_, watches] = calls(list(&[]), busy, 8).await;
    for times in [lists, watches] {
        let pauses: Vec<_> = times
            .windows(2)
            .map(|pair| (pair[1] - pair[0]).as_secs())
            .collect();
        assert_eq!(pauses[..4], [8; 4]);
        assert!(pauses[5] >= 19, "{pauses:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_beyond_a_limit_is_unknown_and_its_list_has_no_limit() {
    let mut huge = named("huge", "2");
    huge["spec"] = json!({"nodeName": "one", "volumes": vec![json!({}); 150_001]});
    let mut large = named("large", "2");
    large["metadata"]["annotations"] = json!({"a": "a".repeat(1 << 20)});
    let many = list(&vec![large; 9]);
    let (client, _) = server([
        list(&[huge.clone(), named("a", "1")]),
        events(&[("MODIFIED", huge.clone())]),
        (200, huge.to_string()),
        many,
    ]);
    let pods = Api::<Pod>::namespaced(client.clone(), "shop");
    let events = pods.clone().watcher(Config::default()).take(5);
    let objects = events.filter_map(async |event| match event.unwrap() {
        Event::InitApply(pod) | Event::Apply(pod) => Some(is_placeholder(&pod.metadata)),
        _ => None,
    });
    assert_eq!(Box::pin(objects.collect::<Vec<_>>()).await, [true, false, true]);
    let error = pods.get("huge").await.unwrap_err().to_string();
    assert!(
        error.ends_with("limit of 150000 volumes and containers"),
        "{error}"
    );
    let whole: Value = request(&client, http::Request::new(Vec::new())).await.unwrap();
    assert_eq!(whole["items"].as_array().unwrap().len(), 9);
}
