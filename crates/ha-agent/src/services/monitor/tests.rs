//! Tests of the rule by which a backend loses its clients.

use formats::balancer::Checks;

use super::*;

const NAMES: [&str; 3] = ["a", "b", "c"];

const ALL_PASS: &str = "a passes, b passes, c passes";
const ALL_FAIL: &str = "a fails, b fails, c fails";
const ALL_ARE_LATE: &str = "a is late, b is late, c is late";

fn address(name: &str) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, name.as_bytes()[0]], 6443))
}

/// Returns a monitor of the backends a, b and c that has no tasks, and in which all have passed two checks.
fn healthy() -> (Monitor, Routing) {
    let mut monitor = Monitor::new(Checker::new(Checks::of_api_servers(String::new())));
    let (all, mut routing) = (NAMES.map(address), Routing::default());
    monitor.backends = all.map(|it| (it, Backend::default())).into();
    routing.set_backends(&all);
    monitor.record_events(events(&times(2, ALL_PASS)), &mut routing);
    (monitor, routing)
}

/// Parses a list of events, such as "a is late, b passes".
fn events(text: &str) -> Vec<(SocketAddr, Event)> {
    text.split_terminator(", ").map(event).collect()
}

fn event(text: &str) -> (SocketAddr, Event) {
    let passed = |took| Event::Passed { took, is_new_connection: false };
    let failed = |answer| Event::Failed(Failure { text: String::new(), answer });
    let (name, outcome) = text.split_once(' ').unwrap();
    let event = match outcome {
        "passes" => passed(Duration::ZERO),
        "passes after a pause" => passed(INTERRUPTION),
        "is late" => Event::Late,
        "fails" => failed(Answer::None),
        "lacks etcd" => failed(Answer::LacksEtcd),
        "reaches Services" => Event::Services(Some(true)),
        "reaches no Services" => Event::Services(Some(false)),
        _ => panic!("unknown event: {text}"),
    };
    (address(name), event)
}

fn times(count: usize, events: &str) -> String {
    vec![events; count].join(", ")
}

/// The backends whose connections are cut first, and the number of rounds of checks until then.
#[derive(Debug, PartialEq)]
struct Cut {
    backends: Vec<&'static str>,
    rounds: usize,
}

/// Plays the events `first`, and then repeats the events `each_round` until connections are cut.
fn first_cut(first: &str, each_round: &str) -> Option<Cut> {
    let (mut monitor, mut routing) = healthy();
    for (rounds, text) in [first].into_iter().chain([each_round; 40]).enumerate() {
        let due = monitor.record_events(events(text), &mut routing);
        if !due.is_empty() {
            let backends = NAMES.into_iter().filter(|name| due.contains_key(&address(name)));
            return Some(Cut { backends: backends.collect(), rounds });
        }
    }
    None
}

#[track_caller]
fn assert_cuts(first: &str, each_round: &str, backends: &[&'static str], rounds: usize) {
    assert_eq!(first_cut(first, each_round), Some(Cut { backends: backends.to_vec(), rounds }));
}

#[test]
fn cuts_soon_if_another_stayed_ready() {
    assert_cuts("a is late", "b passes, c passes", &["a"], 5);
    assert_cuts("", "a fails, b passes, c passes", &["a"], 5);
    assert_cuts("a is late, b is late", "c passes", &["a", "b"], 5);
}

#[test]
fn cuts_after_seconds_if_failure_may_be_common() {
    assert_cuts(&format!("{ALL_ARE_LATE}, b passes after a pause"), "b passes", &["a", "c"], 15);
    assert_cuts(ALL_FAIL, "a fails, b fails, c passes", &["a", "b"], 16);
    assert_cuts("", "a lacks etcd, b passes, c passes", &["a"], 16);
}

#[test]
fn keeps_clients_without_better_place() {
    assert_eq!(first_cut("", ALL_FAIL), None);
    let common_pause = [
        ALL_ARE_LATE,
        "b passes after a pause",
        &times(8, "b passes"),
        "a passes after a pause, c passes after a pause",
    ];
    assert_eq!(first_cut(&common_pause.join(", "), ALL_PASS), None);
    assert_eq!(first_cut("a is late", "b passes, b fails, c passes, c fails"), None);
    // A distant backend is late at each check, and one without clients is checked seldom.
    let distant = format!("a is late, {}, a passes", times(3, "b passes, c passes"));
    assert_eq!(first_cut("", &distant), None);
    assert_eq!(first_cut("", "b passes"), None);
}

#[test]
fn tells_failure_from_delay() {
    let (mut monitor, mut routing) = healthy();
    let mut has_failed_after = |text: &str| {
        monitor.record_events(events(text), &mut routing);
        monitor.has_failed(address("a"))
    };
    assert!(!has_failed_after(&format!("a is late, {}", times(6, "b passes"))));
    assert!(has_failed_after("a fails"));
    assert!(has_failed_after("a is late"));
    assert!(!has_failed_after("a passes after a pause"));
}

#[test]
fn withholds_only_for_better_backend() {
    let withheld = |text: &str| {
        let (mut monitor, mut routing) = healthy();
        assert_eq!(monitor.record_events(events(text), &mut routing), [].into());
        monitor.withheld()
    };
    assert_eq!(withheld("a reaches no Services, b reaches Services"), [address("a")].into());
    for text in [
        "a reaches no Services, b reaches no Services, c reaches no Services",
        "a reaches no Services",
        "a reaches no Services, b reaches Services, b fails",
        "a reaches no Services, b reaches Services, a reaches Services",
    ] {
        assert_eq!(withheld(text), [].into(), "{text}");
    }
}

#[test]
fn checks_unused_backends_seldom() {
    let (mut monitor, mut routing) = healthy();
    let pauses = |monitor: &Monitor| {
        monitor.adjust_intervals(|it| it == address("a"));
        monitor.backends.values().map(|it| it.pause.borrow().as_millis()).collect::<Vec<_>>()
    };
    monitor.record_events(events("b fails"), &mut routing);
    assert_eq!(pauses(&monitor), [500, 5000, 5000]);
    monitor.record_events(events("a is late"), &mut routing);
    assert_eq!(pauses(&monitor), [250; 3]);
}

#[test]
fn counts_as_stable_only_after_many_prompt_checks() {
    let (mut monitor, mut routing) = healthy();
    let mut are_stable_after = |text: &str| {
        monitor.record_events(events(text), &mut routing);
        monitor.are_all_stable()
    };
    assert!(!are_stable_after(&times(7, ALL_PASS)));
    assert!(are_stable_after(ALL_PASS));
    assert!(are_stable_after("a reaches no Services"));
    assert!(!are_stable_after("a is late"));
    assert!(are_stable_after(&times(10, "a passes")));
    assert!(!are_stable_after(&times(10, "b fails, b passes")));
}

#[tokio::test(start_paused = true)]
async fn backs_off_while_nothing_passes() {
    let (monitor, mut routing) = healthy();
    let mut monitor = monitor.backing_off();
    let pause = |monitor: &Monitor| {
        monitor.adjust_intervals(|it| it == address("a"));
        monitor.backends[&address("b")].pause.borrow().as_millis()
    };
    monitor.record_events(events("a lacks etcd, b lacks etcd, c lacks etcd"), &mut routing);
    assert_eq!(pause(&monitor), 250);
    tokio::time::advance(BACKOFF_TIME).await;
    assert!((4990..7600).contains(&pause(&monitor)));
    monitor.record_events(events("c passes"), &mut routing);
    assert_eq!(pause(&monitor), 500);
}
