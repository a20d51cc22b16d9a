//! Tests of the rule by which a backend loses its clients.

use formats::balancer::Checks;

use super::*;

fn address(name: char) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, name.to_ascii_lowercase() as u8], 6443))
}

/// Returns a monitor of the backends a, b and c that has no tasks, and in which all have passed two checks.
fn healthy() -> (Monitor, Routing) {
    let mut monitor = Monitor::new(Checker::new(Checks::of_api_servers(String::new())));
    let (all, mut routing) = (['a', 'b', 'c'].map(address), Routing::default());
    monitor.backends = all.map(|it| (it, Backend::default())).into();
    routing.set_backends(&all);
    monitor.record_events(events("abcabc"), &mut routing);
    (monitor, routing)
}

/// Parses events. `a` passes and `A` fails. A prefix changes that: `?` is late, `~` passes after a pause, `!` lacks etcd, and `+` and `-`
/// answer whether the host reaches Services.
fn events(text: &str) -> Vec<(SocketAddr, Event)> {
    let passed = |took| Event::Passed { took, is_new_connection: false };
    let failed = |answer| Event::Failed(Failure { text: String::new(), answer });
    let event = |(prefix, name): (char, char)| match prefix {
        '?' => Event::Late,
        '~' => passed(INTERRUPTION),
        '!' => failed(Answer::LacksEtcd),
        '+' | '-' => Event::Services(Some(prefix == '+')),
        _ if name.is_uppercase() => failed(Answer::None),
        _ => passed(Duration::ZERO),
    };
    let pairs = [' '].into_iter().chain(text.chars()).zip(text.chars());
    pairs.filter(|it| it.1.is_alphabetic()).map(|it| (address(it.1), event(it))).collect()
}

/// Plays `first`, and then repeats `then`. Returns the backends that are cut first, and the number of repetitions until then.
fn cut(first: &str, then: &str) -> Option<(String, usize)> {
    let (mut monitor, mut routing) = healthy();
    let rounds = [first].into_iter().chain([then; 40]).enumerate();
    let mut cuts =
        rounds.map(|(round, it)| (monitor.record_events(events(it), &mut routing), round));
    let (due, round) = cuts.find(|it| !it.0.is_empty())?;
    Some(("abc".chars().filter(|it| due.contains_key(&address(*it))).collect(), round))
}

#[test]
fn cuts_soon_if_another_stayed_ready() {
    assert_eq!(cut("?a", "bc"), Some(("a".to_owned(), 5)));
    assert_eq!(cut("", "Abc"), Some(("a".to_owned(), 5)));
    assert_eq!(cut("?a?b", "c"), Some(("ab".to_owned(), 5)));
}

#[test]
fn cuts_after_seconds_if_failure_may_be_common() {
    assert_eq!(cut("?a?b?c~b", "b"), Some(("ac".to_owned(), 15)));
    assert_eq!(cut("ABC", "ABc"), Some(("ab".to_owned(), 16)));
    assert_eq!(cut("", "!abc"), Some(("a".to_owned(), 16)));
}

#[test]
fn keeps_clients_without_better_place() {
    assert_eq!(cut("", "ABC"), None);
    assert_eq!(cut("?a?b?c~bbbbbbbbb~a~c", "abc"), None);
    assert_eq!(cut("?a", "bBcC"), None);
    // A distant backend is late at each check, and one without clients is checked seldom.
    assert_eq!(cut("", "?abcbcbca"), None);
    assert_eq!(cut("", "b"), None);
}

#[test]
fn tells_failure_from_delay() {
    let (mut monitor, mut routing) = healthy();
    let mut has_failed = |text| {
        monitor.record_events(events(text), &mut routing);
        monitor.has_failed(address('a'))
    };
    assert_eq!(["?abbbbbb", "A", "?a", "~a"].map(&mut has_failed), [false, true, true, false]);
}

#[test]
fn withholds_only_for_better_backend() {
    let withheld = |text: &str| {
        let (mut monitor, mut routing) = healthy();
        assert_eq!(monitor.record_events(events(text), &mut routing), [].into());
        monitor.withheld()
    };
    assert_eq!(withheld("-a+b"), [address('a')].into());
    for text in ["-a-b-c", "-a", "-a+bB", "-a+b+a"] {
        assert_eq!(withheld(text), [].into(), "{text}");
    }
}

#[test]
fn checks_unused_backends_seldom() {
    let (mut monitor, mut routing) = healthy();
    let pauses = |monitor: &Monitor| {
        monitor.adjust_intervals(|it| it == address('a'));
        monitor.backends.values().map(|it| it.pause.borrow().as_millis()).collect::<Vec<_>>()
    };
    monitor.record_events(events("B"), &mut routing);
    assert_eq!(pauses(&monitor), [500, 5000, 5000]);
    monitor.record_events(events("?a"), &mut routing);
    assert_eq!(pauses(&monitor), [250; 3]);
}

#[test]
fn counts_as_stable_only_after_many_prompt_checks() {
    let (mut monitor, mut routing) = healthy();
    let mut are_all_stable = |text: &str, times| {
        monitor.record_events(events(&text.repeat(times)), &mut routing);
        monitor.are_all_stable()
    };
    assert_eq!(
        [are_all_stable("abc", 7), are_all_stable("abc", 1), are_all_stable("-a", 1)],
        [false, true, true]
    );
    assert_eq!(
        [are_all_stable("?a", 1), are_all_stable("a", 10), are_all_stable("Bb", 10)],
        [false, true, false]
    );
}

#[tokio::test(start_paused = true)]
async fn backs_off_while_nothing_passes() {
    let (monitor, mut routing) = healthy();
    let mut monitor = monitor.backing_off();
    let pause = |monitor: &Monitor| {
        monitor.adjust_intervals(|it| it == address('a'));
        monitor.backends[&address('b')].pause.borrow().as_millis()
    };
    monitor.record_events(events("!a!b!c"), &mut routing);
    assert_eq!(pause(&monitor), 250);
    tokio::time::advance(BACKOFF_TIME).await;
    assert!((4990..7600).contains(&pause(&monitor)));
    monitor.record_events(events("c"), &mut routing);
    assert_eq!(pause(&monitor), 500);
}
