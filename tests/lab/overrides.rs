//! Edits of the module's arguments that add up, for tests with several chapters.

use std::collections::BTreeMap;
use std::fs;

use harness::workspace::Workspace;

/// The arguments of the module that differ from `main.tf`, as HCL by their names.
#[derive(Default)]
pub(crate) struct Overrides(BTreeMap<&'static str, String>);

impl Overrides {
    pub(crate) fn set(&mut self, at: &Workspace, argument: &'static str, value: &str) {
        self.0.insert(argument, value.to_owned());
        self.write(at);
    }

    /// Gives an argument its value in `main.tf` again, or its default.
    pub(crate) fn unset(&mut self, at: &Workspace, argument: &'static str) {
        self.0.remove(argument);
        self.write(at);
    }

    fn write(&self, at: &Workspace) {
        let lines: Vec<_> =
            self.0.iter().map(|(name, value)| format!("{name} = {value}")).collect();
        let module = format!("module \"control_plane\" {{\n{}\n}}\n", lines.join("\n"));
        fs::write(at.path("override.tf"), module).unwrap();
    }
}
