//! What an engine printed and how it ended.

use std::process::Output;

use serde_json::Value;

/// The exit status and the output of an engine.
pub struct Run {
    /// The exit status; `None` if a signal has ended it.
    pub code: Option<i32>,
    stdout: Vec<u8>,
    /// Everything it printed.
    pub text: String,
    /// The same without line breaks and frames, which depend on the width.
    flat: String,
}

impl Run {
    /// `what` names the command in the output of a test.
    pub fn new(what: &str, output: &Output) -> Self {
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        // What went wrong comes first: reports of tests are cut.
        let text = format!("{what}\n{stderr}\n{stdout}");
        let words = text.split_whitespace().filter(|it| !["│", "╷", "╵"].contains(it));
        let flat = words.collect::<Vec<_>>().join(" ");
        Self { code: output.status.code(), stdout: output.stdout.clone(), text, flat }
    }

    /// Asserts the exit status 0.
    #[track_caller]
    pub fn succeeds(self) -> Self {
        assert_eq!(self.code, Some(0), "it failed:\n{}", self.text);
        self
    }

    /// Succeeds; after `plan -detailed-exitcode` that is: nothing would be changed.
    #[track_caller]
    pub fn plans_nothing(self) -> Self {
        assert_eq!(self.code, Some(0), "the plan is not empty:\n{}", self.text);
        self
    }

    /// Fails with errors of its own: nothing crashed, and no bug was reported.
    #[track_caller]
    pub fn fails(self) -> Self {
        let run = self.fails_and_lives();
        for bug in ["bug in the provider", "inconsistent"] {
            assert!(!run.has(bug), "a bug was reported:\n{}", run.text);
        }
        run
    }

    /// Fails, by whatever it is, and the process of the provider lives on.
    #[track_caller]
    pub fn fails_and_lives(self) -> Self {
        assert_eq!(self.code, Some(1), "it did not fail:\n{}", self.text);
        for crash in ["plugin crashed", "did not respond", "Request cancelled", "stack trace"] {
            assert!(
                !self.has(crash),
                "the process of the provider did not live on:\n{}",
                self.text
            );
        }
        self
    }

    /// Whether it printed this, at any width.
    pub fn has(&self, sentence: &str) -> bool {
        self.flat.contains(sentence)
    }

    /// Asserts that the output has this text.
    #[track_caller]
    pub fn prints(self, sentence: &str) -> Self {
        assert!(self.has(sentence), "{sentence:?} was not printed:\n{}", self.text);
        self
    }

    /// Asserts that the output does not have this text.
    #[track_caller]
    pub fn never_prints(self, sentence: &str) -> Self {
        assert!(!self.has(sentence), "{sentence:?} was printed:\n{}", self.text);
        self
    }

    /// Its stdout, parsed.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.stdout).unwrap()
    }
}
