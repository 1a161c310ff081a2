//! Programs written against release 0.1.0 still compile, and write what the current types read.

use drydock_proto::kinds::evictionrequest::{
    EvictionRequest, EvictionRequestSpec, EvictionTarget, EvictionType, NODE_MAINTENANCE_REQUESTER, Requester,
};
use drydock_proto::kinds::nodemaintenance::{NodeMaintenanceSpec, Stage, v1alpha3};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{from_value, json};

#[test]
fn struct_literals_of_the_release_still_compile() {
    let name = NODE_MAINTENANCE_REQUESTER.to_owned();
    let request = EvictionRequest {
        metadata: ObjectMeta::default(),
        spec: EvictionRequestSpec {
            type_: EvictionType::Soft,
            target: EvictionTarget { pod: None },
            requesters: vec![Requester { name }],
            heartbeat_deadline_seconds: Some(600),
            ttl_seconds_after_finished: Some(1),
        },
        status: None,
    };
    assert!(!request.is_finished() && !request.is_cancellation_forbidden());
    let current: drydock_client::evictionrequest::EvictionRequest = from_value(json!(request)).unwrap();
    assert_eq!(json!(current), json!(request));

    let maintenance = v1alpha3::NodeMaintenance {
        metadata: ObjectMeta::default(),
        spec: NodeMaintenanceSpec {
            node_selector: None,
            stage: Stage::Drain,
            drain_plan: Vec::new(),
            reason: "kernel".to_owned(),
        },
        status: None,
    };
    let current: drydock_client::nodemaintenance::NodeMaintenance = from_value(json!(maintenance)).unwrap();
    assert_eq!(json!(current), json!(maintenance));
}
