//! Suppression of log lines that a loop would otherwise repeat.

/// The text that was last logged about one subject, such as the reason for a wait.
#[derive(Debug, Default)]
pub(super) struct LastLogged(Option<String>);

impl LastLogged {
    /// Stores `text`. Returns true if it differs from the previous text, and should therefore be logged.
    pub(super) fn update(&mut self, text: &str) -> bool {
        self.0.replace(text.to_owned()).as_deref() != Some(text)
    }

    /// Forgets the previous text, so that the next one is logged even if it is the same.
    pub(super) fn clear(&mut self) {
        self.0 = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_only_changes() {
        let mut last = LastLogged::default();
        let logged = ["a", "a", "b", "b", "a"].map(|it| last.update(it));
        assert_eq!(logged, [true, false, true, false, true]);
        last.clear();
        assert!(last.update("a"));
    }
}
