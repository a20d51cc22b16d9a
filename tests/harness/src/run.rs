//! The result of an engine's run, with assertions on its output.

use std::process::Output;

use serde_json::Value;

/// The exit status and the output of an engine.
pub struct Run {
    /// The exit status; `None` if a signal has ended it.
    pub code: Option<i32>,
    stdout: Vec<u8>,
    /// The command, followed by stderr and stdout.
    pub text: String,
    /// `text` without line breaks and frames, which depend on the terminal's width.
    flat: String,
}

impl Run {
    /// Captures the output of a command. `what` names the command in failure messages.
    pub fn new(what: &str, output: &Output) -> Self {
        let [stdout, stderr] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        // stderr comes first, because test reports truncate long output.
        let text = format!("{what}\n{stderr}\n{stdout}");
        let words = text.split_whitespace().filter(|it| !["│", "╷", "╵"].contains(it));
        let flat = words.collect::<Vec<_>>().join(" ");
        Self { code: output.status.code(), stdout: output.stdout.clone(), text, flat }
    }

    /// Asserts this exit status.
    #[track_caller]
    pub fn exits_with(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{}", self.text);
        self
    }

    /// Asserts the exit status 0.
    #[track_caller]
    pub fn succeeds(self) -> Self {
        assert_eq!(self.code, Some(0), "it failed:\n{}", self.text);
        self
    }

    /// Asserts the exit status 0, which after `plan -detailed-exitcode` means that the plan is empty.
    #[track_caller]
    pub fn plans_nothing(self) -> Self {
        assert_eq!(self.code, Some(0), "the plan is not empty:\n{}", self.text);
        self
    }

    /// Asserts that the run failed with ordinary errors: the provider did not crash, and no bug was reported.
    #[track_caller]
    pub fn fails(self) -> Self {
        let run = self.fails_and_lives();
        for bug in ["bug in the provider", "inconsistent"] {
            assert!(!run.has(bug), "a bug was reported:\n{}", run.text);
        }
        run
    }

    /// Asserts that the run failed for any reason, and that the provider did not crash.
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

    /// Returns true if the output contains this text, wherever its lines were wrapped. A message gets a capital letter if it begins the
    /// detail of a diagnostic, so that spelling counts too.
    pub fn has(&self, sentence: &str) -> bool {
        let mut capitalised = sentence.to_owned();
        if let Some(first) = capitalised.get_mut(..1) {
            first.make_ascii_uppercase();
        }
        self.flat.contains(sentence) || self.flat.contains(&capitalised)
    }

    /// Returns the titles of the warnings, except for those about the way in which a test runs Terraform.
    pub fn warnings(&self) -> Vec<String> {
        let titles = self.text.lines().filter_map(|it| it.strip_prefix("Warning: "));
        let is_expected =
            |it: &&str| it.starts_with("Deprecated flag") || it.starts_with("Provider development");
        titles.filter(|it| !is_expected(it)).map(str::to_owned).collect()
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

    /// Returns stdout.
    pub fn stdout_text(&self) -> String {
        String::from_utf8_lossy(&self.stdout).into_owned()
    }

    /// Parses stdout as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.stdout).unwrap()
    }
}
