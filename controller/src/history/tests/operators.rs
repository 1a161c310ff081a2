//! The drain history names the operator-managed workloads that lost a pod. Such a workload may have had to elect a new leader,
//! even if it stayed available.

use clap::{Args as _, FromArgMatches as _};
use drydock_drain::surge::StatefulSet;

use super::*;
use crate::interceptors::workloads::objects::Slim;
use crate::interceptors::workloads::register::Flags;
use crate::registry::Register as _;

#[tokio::test]
async fn an_operator_is_recognised_above_the_pod_and_above_its_stateful_set() {
    let owners = |version, kind| json!([{"apiVersion": version, "kind": kind, "name": "db", "uid": kind, "controller": true}]);
    let (custom, set) = (
        owners("postgresql.cnpg.io/v1", "Cluster"),
        owners("apps/v1", "StatefulSet"),
    );
    for (of_pod, of_set, expected) in [
        (&custom, None, true),
        (&set, Some(&custom), true),
        (&set, None, false),
    ] {
        let mut world = World::new(&Value::Null);
        let observer = world.start_with(&[], |registry| {
            let flags = Flags::augment_args(clap::Command::new("test")).get_matches_from(["test"]);
            Flags::from_arg_matches(&flags).unwrap().register(registry);
            let metadata =
                json!({"name": "db", "namespace": "shop", "uid": "StatefulSet", "ownerReferences": of_set});
            let set = typed(json!({"metadata": metadata, "spec": {"replicas": 2}}));
            registry.watch::<Slim<StatefulSet>>().deliver(Event::Apply(set));
        });
        let clients = world.clients.clone();
        let mut recorder = recorder(&observer, &clients).await;
        let owned = json!({"metadata": {"ownerReferences": of_pod}});
        world.deliver(Event::Apply, "db-1", &owned);
        world.deliver(Event::Apply, "db-2", &owned);
        world.cordon();
        world.deliver(Event::Delete, "db-1", &owned);
        world.pass(10, Some(&mut recorder)).await;
        let is_named = world.history().drains[0].operated.contains("shop/db");
        assert_eq!(is_named, expected, "{of_pod} {of_set:?}");
    }
}
