//! Losses of the store that no controller has witnessed.

use super::*;

/// Runs a new controller for some seconds, against a server that has these hooks in a store with this identity. Returns the
/// names that the stored history then reports as lost.
async fn lost_after(world: &mut World, store: Option<&str>, hooks: &[&str]) -> Vec<String> {
    world.replicas.clear();
    let (observer, host) = (world.start(&[]), world.clients.host.clone());
    let mut headers = http::HeaderMap::new();
    if let Some(id) = store {
        headers.insert(drydock_connect::STORE_ID_HEADER, id.parse().unwrap());
    }
    observer
        .store_id
        .learn(&"/evictionhooks".parse().unwrap(), &headers);
    let mut recorder = Recorder::new(&observer, &host);
    recorder.take_over().await;
    // The first write comes before the list of hooks, and that list before the one of namespaces.
    world.pass(1, Some(&mut recorder)).await;
    let informers = &mut world.replicas[0].0;
    for name in hooks {
        let hook = json!({"metadata": {"namespace": "shop", "name": name}, "spec": {}});
        informers.hooks.deliver(Event::InitApply(typed(hook)));
    }
    informers.hooks.deliver(Event::InitDone);
    informers.interceptors.deliver(Event::InitDone);
    world.pass(1, Some(&mut recorder)).await;
    let namespaces = &mut world.replicas[0].0.namespaces;
    namespaces.deliver(Event::InitApply(typed(json!({"metadata": {"name": "shop"}}))));
    namespaces.deliver(Event::InitDone);
    world.pass(5, Some(&mut recorder)).await;
    let loss = world.history().inventory.loss;
    loss.into_iter().flat_map(|loss| loss.missing).collect()
}

#[tokio::test]
async fn hooks_that_are_missing_from_another_store_are_lost() {
    let mut world = World::new(&Value::Null);
    assert!(lost_after(&mut world, Some("a"), &["db"]).await.is_empty());
    assert!(
        lost_after(&mut world, Some("a"), &["db", "queue"])
            .await
            .is_empty()
    );
    assert_eq!(
        lost_after(&mut world, Some("b"), &[]).await,
        ["shop/db", "shop/queue"]
    );
    // An older backup is restored.
    assert_eq!(lost_after(&mut world, Some("c"), &["db"]).await, ["shop/queue"]);
}

#[tokio::test]
async fn a_deletion_a_complete_restore_and_an_unknown_store_are_no_loss() {
    let rows: [(_, _, &[&str]); 4] = [
        (Some("a"), Some("a"), &[]),
        (Some("a"), Some("b"), &["db"]),
        (None, Some("b"), &[]),
        (Some("a"), None, &[]),
    ];
    for (before, after, hooks) in rows {
        let inventory = json!({"names": ["shop/db"], "store": before});
        let mut history = History::beginning(jiff::Timestamp::from_second(START).unwrap());
        history.inventory = typed(inventory);
        let mut world = World::new(&json!(history.compact(history.since)));
        let lost = lost_after(&mut world, after, hooks).await;
        assert!(lost.is_empty(), "{before:?} {after:?}: {lost:?}");
    }
}
