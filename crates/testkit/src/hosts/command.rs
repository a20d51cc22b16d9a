//! The command and the environment with which a fake host starts a service.

use std::collections::BTreeMap;

use agent_api::DropIn;
use formats::service::{environment_path, setting_names};

use super::state::{State, UNITS};

/// The program, arguments and variables of a process.
#[derive(Clone, Default)]
pub(super) struct Command {
    pub(super) words: Vec<String>,
    pub(super) environment: BTreeMap<String, String>,
}

impl Command {
    pub(super) fn has(&self, text: &str) -> bool {
        self.words.iter().chain(self.environment.values()).any(|it| it.contains(text))
    }
}

impl State {
    /// Reads a unit, its drop-ins and its environment file as systemd would.
    pub(super) fn command(&self, unit: &str) -> Command {
        let mut texts = vec![self.text(&format!("{UNITS}/{unit}"))];
        texts.extend(self.drop_ins(unit).iter().map(|it| self.text(&it.path)));
        let (mut command, mut assignments) = (Command::default(), Vec::new());
        for line in texts.iter().flat_map(|text| text.lines()) {
            if let Some(value) = line.strip_prefix("ExecStart=") {
                command.words = words(&value.replace("$$", "$").replace("%%", "%"));
            } else if let Some(value) = line.strip_prefix("Environment=") {
                assignments.extend(words(&value.replace("%%", "%")));
            }
        }
        assignments.extend(self.text(&environment_path(unit)).lines().flat_map(words));
        let variables = assignments.iter().filter_map(|it| it.split_once('='));
        command.environment =
            variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        command
    }

    pub(super) fn drop_ins(&self, unit: &str) -> Vec<DropIn> {
        let directory = format!("{UNITS}/{unit}.d/");
        let paths = self.files.range(directory.clone()..).map(|(path, _)| path);
        let read = |path: &String| DropIn {
            path: path.clone(),
            settings: setting_names(&self.text(path)),
        };
        paths.take_while(|path| path.starts_with(&directory)).map(read).collect()
    }

    fn text(&self, path: &str) -> String {
        let content = self.files.get(path).map(|it| it.content.as_slice());
        String::from_utf8_lossy(content.unwrap_or_default()).into_owned()
    }
}

/// Splits a line at the spaces outside double quotes.
fn words(line: &str) -> Vec<String> {
    let (mut words, mut word, mut is_quoted) = (Vec::new(), String::new(), false);
    let mut signs = line.chars();
    while let Some(sign) = signs.next() {
        match sign {
            '"' => is_quoted = !is_quoted,
            '\\' => word.extend(signs.next()),
            ' ' if !is_quoted => words.push(std::mem::take(&mut word)),
            _ => word.push(sign),
        }
    }
    words.push(word);
    words
}
