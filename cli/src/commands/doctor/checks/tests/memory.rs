use super::*;

#[test]
fn only_a_request_far_below_the_use_is_a_warning() {
    for (pods, request, status) in [
        (None, Some("1Mi"), Status::Ok),
        (Some(100), None, Status::Ok),
        (Some(15_000), Some("128Mi"), Status::Ok),
        (Some(150_000), Some("0.5Gi"), Status::Ok),
        (Some(150_000), Some("128Mi"), Warning),
        (Some(150_000), None, Warning),
    ] {
        let words = if status == Warning {
            "150000 pods"
        } else {
            NO_ALARM
        };
        check(status, words, |facts| {
            facts.pod_count = pods;
            let spec = facts.pods.as_mut().unwrap()[1].spec.as_mut().unwrap();
            spec.containers[0].resources =
                request.map(|memory| typed(json!({"requests": {"memory": memory}})));
        });
    }
}
