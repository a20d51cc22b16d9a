//! The search for processes by the name of their program.
#![expect(clippy::disallowed_methods, reason = "reads /proc")]

use std::fs;

use crate::error::AgentError;

/// The number of bytes of a program's name that the kernel keeps.
const NAME_BYTES: usize = 15;

/// Returns those of `programs` that have a process, which may be frozen or shutting down.
pub(crate) fn running(mut programs: Vec<String>) -> Result<Vec<String>, AgentError> {
    if programs.is_empty() {
        return Ok(programs);
    }
    let entries = fs::read_dir("/proc").and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let entries = entries.map_err(AgentError::failed("list the processes"))?;
    // An entry without this file is not a process, or has just exited.
    let names: Vec<_> =
        entries.iter().filter_map(|it| fs::read(it.path().join("comm")).ok()).collect();
    programs.retain(|program| {
        let kept = &program.as_bytes()[..program.len().min(NAME_BYTES)];
        names.iter().any(|it| it.trim_ascii_end() == kept)
    });
    Ok(programs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_own_process() {
        let own = fs::read_to_string("/proc/self/comm").unwrap().trim_end().to_owned();
        assert_eq!(running(vec!["no-such-program".to_owned(), own.clone()]).unwrap(), [own]);
    }
}
