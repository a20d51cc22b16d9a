//! The cases in `cases/trial`. Each paragraph is a sequence of lines:
//!
//! - `apply edit`, `apply upgrade`, `apply repair` or `create` begins a run. It inherits the trials that the run before has left open.
//! - `a b work` gives hosts a state, which lasts. The states are in [`report`].
//! - `after 10 s` lets time pass, and `undo` or `undo failed` begins the undo.
//! - `change a`, `join a`, `add a`, `remove a`, `wait` and `end` are the planner's proposals. The ruling follows after `->`.
//! - `new hosts`, `unjudged` and `open` ask for lists of hosts, which follow after `->`.
//!
//! With `UPDATE=1`, the test writes the current answers into the files: review the diff like code.
#![expect(clippy::disallowed_methods, reason = "cases are files")]

use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;
use std::{env, fs};

use super::*;

fn report(state: &str) -> Report {
    let balanced = Check::Balanced {
        server: ([10, 0, 0, 1], 6443).into(),
        path: "/readyz".to_owned(),
        name: "kubernetes".to_owned(),
    };
    let checked = |write, health| {
        Report::Checked([(Check::ApiWrite, write), (balanced.clone(), health)].into())
    };
    let error = |cause: &str| Outcome::Error(cause.to_owned());
    match state {
        "work" | "works" => checked(Outcome::Passed, Outcome::Passed),
        "refuse writes" | "refuses writes" => checked(error("denied"), Outcome::Passed),
        "fails its health check" => checked(Outcome::Passed, error("status 401")),
        "has no health check" => Report::single(Check::ApiWrite, Outcome::Passed),
        "is slow" => checked(Outcome::Slow("no answer".to_owned()), Outcome::Passed),
        "is stopped" | "are stopped" | "is starting" => Report::NotServing(Outcome::Starting),
        "is down" => Report::NotServing(Outcome::Down("it exits".to_owned())),
        "is silent" => Report::NoAnswer,
        _ => panic!("unknown state: {state}"),
    }
}

#[derive(Default)]
struct Story {
    trial: Trial,
    hosts: BTreeMap<String, Report>,
    now: Duration,
}

impl Story {
    fn answering(&self) -> BTreeSet<String> {
        let answering = self.hosts.iter().filter(|(_, report)| **report != Report::NoAnswer);
        answering.map(|(host, _)| host.clone()).collect()
    }

    fn start(&mut self, mode: Mode) {
        let open = std::mem::replace(&mut self.trial, Trial::new(mode)).open_baselines();
        for (host, baseline) in open {
            let answers = self.answering().contains(&host);
            self.trial.inherit(host, baseline, answers);
        }
    }

    fn propose(&mut self, proposal: Proposal) -> String {
        let mut round = Round {
            proposal,
            answering: self.answering(),
            reports: BTreeMap::new(),
            now: self.now,
        };
        let ruling = loop {
            match self.trial.rule(&round) {
                Ok(ruling) => break ruling,
                Err(NeedsReport(host)) => {
                    round.reports.insert(host.clone(), self.hosts[&host].clone())
                }
            };
        };
        match ruling {
            Ruling::Allow => {
                self.trial.begin(&round.proposal);
                self.trial.succeed(&round.proposal);
                if round.proposal == Proposal::End {
                    self.trial.end(true, &round.answering);
                }
                "allow".to_owned()
            }
            Ruling::Wait(text) => format!("wait for {text}"),
            Ruling::Stop => "stop".to_owned(),
            Ruling::Fail(failure) => {
                self.trial.end(false, &round.answering);
                format!("fail: {failure}")
            }
        }
    }

    /// Returns the answer to a line, or `None` if the line only states a fact.
    fn answer(&mut self, line: &str) -> Option<String> {
        let words: Vec<_> = line.split(' ').collect();
        let hosts = || words[1..].iter().map(|host| (*host).to_owned()).collect();
        let list =
            |hosts: Vec<String>| if hosts.is_empty() { "none".to_owned() } else { hosts.join(" ") };
        Some(match words[0] {
            "change" => self.propose(Proposal::Change(hosts())),
            "join" => self.propose(Proposal::Join(hosts())),
            "add" => self.propose(Proposal::Add(hosts())),
            "remove" => self.propose(Proposal::Remove(hosts())),
            "wait" => self.propose(Proposal::Other),
            "end" => self.propose(Proposal::End),
            "undo" => list(self.trial.undo(line == "undo")),
            "new" => list(self.trial.unproven_new_hosts()),
            "open" => list(self.trial.open_baselines().into_keys().collect()),
            "unjudged" => {
                list(self.trial.unjudged().iter().flat_map(|it| it.hosts.clone()).collect())
            }
            _ => {
                self.state_fact(&words);
                return None;
            }
        })
    }

    fn state_fact(&mut self, words: &[&str]) {
        match words {
            ["create"] => self.start(Mode::Off),
            ["apply", "repair"] => self.start(Mode::Repair),
            ["apply", "upgrade"] => self.start(Mode::Lasting),
            ["apply", "edit"] => self.start(Mode::Reversible),
            ["after", seconds, "s"] => self.now += Duration::from_secs(seconds.parse().unwrap()),
            _ => {
                let (hosts, state) =
                    words.split_at(words.iter().take_while(|word| word.len() == 1).count());
                let report = report(&state.join(" "));
                self.hosts.extend(hosts.iter().map(|host| ((*host).to_owned(), report.clone())));
            }
        }
    }
}

/// Returns the text of a file with the current answers.
fn answered(text: &str) -> String {
    let (mut story, mut answered) = (Story::default(), String::new());
    for line in text.lines() {
        if line.is_empty() {
            story = Story::default();
        }
        let question = line.split(" -> ").next().unwrap_or_default().trim_end();
        let is_plain = line.is_empty() || line.starts_with('#');
        match if is_plain { None } else { story.answer(question) } {
            Some(answer) => writeln!(answered, "{question:10} -> {answer}").unwrap(),
            None => writeln!(answered, "{line}").unwrap(),
        }
    }
    answered
}

#[test]
fn rules_as_in_cases() {
    for file in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("cases/trial")).unwrap() {
        let path = file.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        let now = answered(&text);
        if env::var_os("UPDATE").is_some() {
            fs::write(&path, now).unwrap();
            continue;
        }
        for ((written, now), number) in text.lines().zip(now.lines()).zip(1..) {
            assert_eq!(written, now, "{}:{number}; UPDATE=1 accepts new answers", path.display());
        }
    }
}
