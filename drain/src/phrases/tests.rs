use super::*;

type Reader = fn(&str) -> bool;

/// The literals are what 0.11.0 writes and reads.
#[test]
fn each_phrase_keeps_its_words_and_only_its_own_reader_finds_it() {
    let end = Timestamp::from_millisecond(60_500).unwrap();
    let phrases: [(String, &str, Reader); 10] = [
        (
            node_wait("for load balancers"),
            "Waiting for load balancers.",
            is_node_wait,
        ),
        (
            shortfall("db", 1, 2),
            "PodDisruptionBudget db allows no disruption: 1 healthy, 2 required.",
            is_shortfall,
        ),
        (rejection("no"), "Could not evict the pod: no", is_rejection),
        (
            leaves_last("it is pinned"),
            "The pod leaves last, since it is pinned.",
            is_leaves_last,
        ),
        (
            awaited_pod("replacement", "web-1", "become ready"),
            "the replacement web-1 to become ready",
            |text| pod_names(text).any(|name| name == "web-1"),
        ),
        (pod_state("db-0", NOT_READY), "db-0 is not ready", |text| {
            says_not_ready(text, "db-0") && pod_names(text).any(|name| name == "db-0")
        }),
        (
            waits_until(end),
            "It waits until 1970-01-01T00:01:00Z at most",
            |text| announced_end(text) == Timestamp::from_second(60).ok(),
        ),
        (
            resumed_wait("ci", "Busy."),
            "The wait of EvictionHook ci has begun again. Busy.",
            |text| is_resumed_wait(text, "ci") && !is_resumed_wait(text, "c"),
        ),
        (
            slow_admission("it timed out"),
            "Admission is too slow: it timed out.",
            is_slow_admission,
        ),
        (
            NOT_NOW.to_owned(),
            "must be within 10 seconds of the server's time",
            is_clock_skew,
        ),
    ];
    for (written, stored, _) in &phrases {
        assert_eq!(written, stored);
        for (_, own, reader) in &phrases {
            assert_eq!(
                reader(written),
                own == stored,
                "the reader of {own:?} on {written:?}"
            );
        }
    }
    assert!(is_clock_skew("must not be more than 10 seconds in the future"));
    assert_eq!(
        [DRAINED, LEAVES_SERVICES, BRIDGE_PROBE_REPLY],
        [
            "Drained",
            "Drydock takes the pod out of its Services before evicting it.",
            "the eviction bridge has received the probe",
        ]
    );
}

#[test]
fn a_pod_that_left_last_was_pinned_or_not() {
    let unpinned = leaves_last(UNPINNED_CAUSE);
    assert!(unpinned.ends_with("since it is a last replica, and other pods may need it in order to start."));
    assert!(has_unpinned_cause(&unpinned) && !has_unpinned_cause(&leaves_last("it is pinned")));
}

#[test]
fn a_preemptor_is_named_only_in_its_own_namespace() {
    let message = with_preemptor("The pod ran on n1", "shop/web");
    assert_eq!(message, "The pod ran on n1, where a pod of shop/web needed room.");
    assert_eq!(without_foreign_preemptor(&message, "shop"), message);
    assert_eq!(
        without_foreign_preemptor(&message, "sho"),
        "The pod ran on n1, where a pod of another namespace needed room."
    );
}
