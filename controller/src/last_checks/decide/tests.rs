use super::*;

const EVICTORS: [Evictor; 4] = [
    Evictor::Controller,
    Evictor::DaemonSet,
    Evictor::Bridge,
    Evictor::HandOver,
];

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn job(facts: &mut LastCheckFacts) {
    facts.unstarted_job_until = Some(at(101));
}

fn resumed(facts: &mut LastCheckFacts) {
    facts.resumed_wait = Some(ResumedWait {
        hook: "idle".to_owned(),
        state: String::new(),
        has_failed: false,
        blocks: false,
    });
}

fn resumed_under_block(facts: &mut LastCheckFacts) {
    resumed(facts);
    facts.resumed_wait.as_mut().unwrap().blocks = true;
}

fn do_not_evict(facts: &mut LastCheckFacts) {
    facts.new_do_not_evict = Some(DoNotEvict {
        key: drydock_drain::pods::busy::DO_NOT_DISRUPT,
        until: None,
    });
}

fn unreplaced(facts: &mut LastCheckFacts) {
    facts.unreplaced_until = Some(at(101));
}

fn pinned(facts: &mut LastCheckFacts) {
    facts.leaves_last = Some(LeavesLast {
        pin: Some(drydock_drain::leaves_last::NodePin::Template),
        after: None,
    });
}

type Change = fn(&mut LastCheckFacts);

fn nothing(_: &mut LastCheckFacts) {}

/// Each row has the name of a case, two changes to the facts, and an x for each evictor in [`EVICTORS`] that is then blocked.
#[rustfmt::skip]
const TABLE: &[(&str, Change, Change, &str)] = &[
    ("nothing", nothing, nothing, "...."),
    ("caches that catch up", |it| it.is_catching_up = true, |it| it.is_out_of_time = true, "xxxx"),
    ("a maintenance that has ended", |it| it.is_maintenance_over = true, |it| it.is_out_of_time = true, "xx.x"),
    ("a pod that is protected by now", |it| it.is_protected = true, |it| it.is_out_of_time = true, "xx.x"),
    ("a Job that has not started", job, nothing, "xxx."),
    ("the same, on a doomed pod", job, |it| it.is_killed_anyway = true, "xx.."),
    ("the same, past the deadline", job, |it| it.is_out_of_time = true, "xxx."),
    ("the same, for too long", job, |it| it.now = at(101), "...."),
    ("a wait that began again", resumed, nothing, "xxxx"),
    ("the same, past the deadline", resumed, |it| it.is_out_of_time = true, "...."),
    ("the same, under Block", resumed_under_block, |it| it.is_out_of_time = true, "xxxx"),
    ("a step that has yet to succeed", |it| it.awaited_interceptor = Some(String::new()), |it| it.is_out_of_time = true, "xxx."),
    ("data that nothing has saved", |it| it.is_unsaved = true, |it| it.is_out_of_time = true, "xx.."),
    ("a new mark", do_not_evict, nothing, "xxxx"),
    ("the same, past the deadline", do_not_evict, |it| it.is_out_of_time = true, "...."),
    ("a lost replacement", unreplaced, nothing, "xxxx"),
    ("the same, past the deadline", unreplaced, |it| it.is_out_of_time = true, "...."),
    ("the same, for too long", unreplaced, |it| it.now = at(101), "...."),
    ("a wait that has run out", |it| it.unconfirmed_failure = Some(String::new()), nothing, "x..."),
    ("a pod that leaves last", pinned, nothing, "x.xx"),
    ("the same, past the request's deadline", pinned, |it| it.is_out_of_time = true, "..x."),
    ("the same, on a doomed pod", pinned, |it| it.is_killed_anyway = true, "...."),
    ("a rolling update", |it| it.races_update = true, |it| it.is_out_of_time = true, "xx.x"),
    ("the same, on a doomed pod", |it| it.races_update = true, |it| it.is_killed_anyway = true, "xx.."),
    ("the same, bypassing PDBs", |it| it.races_update = true, |it| it.ignores_budgets = true, "...."),
];

#[test]
fn every_way_out_against_every_check() {
    for (row, (case, blocker, change, expected)) in TABLE.iter().copied().enumerate() {
        let mut facts = LastCheckFacts {
            now: at(100),
            ..LastCheckFacts::default()
        };
        blocker(&mut facts);
        change(&mut facts);
        let stays = EVICTORS.map(|evictor| decide(evictor, &facts).map_or('x', |()| '.'));
        assert_eq!(String::from_iter(stays), expected, "row {row}: {case}");
    }
}

#[test]
fn a_pod_that_stays_is_told_why_and_when_to_ask_again() {
    let stay = |blocker: Change| {
        let mut facts = LastCheckFacts {
            now: at(100),
            ..LastCheckFacts::default()
        };
        blocker(&mut facts);
        let EvictionBlocked { cause, next } = decide(Evictor::Controller, &facts).unwrap_err();
        (cause.reason(), next.as_millisecond())
    };
    assert_eq!([job, resumed].map(stay), [(None, 100_200), (None, 102_000)]);
}
