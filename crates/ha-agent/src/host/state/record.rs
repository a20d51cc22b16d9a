//! Records: metadata that the provider stores on a host. The agent interprets only their format number, and the list of an etcd
//! cluster's consumers, which it copies into snapshot manifests.

use agent_api::Record;
use agent_api::file::Kind;
use rustix::fs::{Dir, Mode};

use super::directory;
use crate::error::AgentError;
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{OWN, Root};
use crate::host::files::put::{Wanted, put};
use crate::host::files::remove::remove;
use crate::host::files::{name, observe};

const DIRECTORY: &str = "records";
const MAX_BYTES: u64 = 1 << 20;
const HEAD: &[u8] = b"format ";

/// Writes a record atomically. Returns true if it changed.
pub(crate) fn put_record(root: &Root, record: &Record) -> Result<bool, AgentError> {
    name::file("record", &record.name)?;
    let content = [format!("format {}\n", record.format).as_bytes(), &record.content].concat();
    if content.len() as u64 > MAX_BYTES {
        return Err(AgentError::Invalid(format!(
            "a record must be at most {MAX_BYTES} bytes long"
        )));
    }
    let mode = Mode::RUSR | Mode::WUSR;
    let wanted = Wanted { content: &content, mode, owner: Owner::of_agent() };
    put(&directory::handle(root, DIRECTORY, &record.name)?, wanted)
}

/// Removes a record. Returns true if it existed.
pub(crate) fn remove_record(root: &Root, record: &str) -> Result<bool, AgentError> {
    name::file("record", record)?;
    directory::find(root, DIRECTORY, record)?.map_or(Ok(false), |it| remove(&it, false))
}

/// Returns the named records that exist, or all records if `names` is empty.
pub(crate) fn get_records(root: &Root, names: &[String]) -> Result<Vec<Record>, AgentError> {
    let names = if names.is_empty() { all(root)? } else { names.to_vec() };
    let records = names.iter().map(|it| get(root, it));
    Ok(records.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
}

fn get(root: &Root, record: &str) -> Result<Option<Record>, AgentError> {
    name::file("record", record)?;
    let Some(handle) = directory::find(root, DIRECTORY, record)? else { return Ok(None) };
    let (seen, content) = observe::read(&handle, MAX_BYTES)?;
    if seen.kind() == Kind::Absent {
        return Ok(None);
    }
    let (format, content) = parse(&content)
        .ok_or_else(|| AgentError::Refused(format!("{} is not a record", handle.path())))?;
    let content = content.to_vec().into();
    Ok(Some(Record { name: record.to_owned(), format, content }))
}

fn parse(text: &[u8]) -> Option<(u32, &[u8])> {
    let text = text.strip_prefix(HEAD)?;
    let at = text.iter().position(|it| *it == b'\n')?;
    Some((std::str::from_utf8(&text[..at]).ok()?.parse().ok()?, &text[at + 1..]))
}

/// Lists the names of all records, sorted so that the order does not depend on the file system.
fn all(root: &Root) -> Result<Vec<String>, AgentError> {
    let Some(handle) = directory::find(root, DIRECTORY, "any")? else { return Ok(Vec::new()) };
    let mut names = Vec::new();
    for entry in Dir::read_from(handle.parent()).map_err(handle.failed("list the directory of"))? {
        let entry = entry.map_err(handle.failed("list the directory of"))?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if ![".", ".."].contains(&name.as_str()) && !name.starts_with(OWN) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test reads files")]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn record(name: &str, format: u32, content: &[u8]) -> Record {
        Record { name: name.to_owned(), format, content: content.to_vec().into() }
    }

    proptest! {
        // Few cases, because each one syncs files to disk.
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn round_trips_record(format: u32, content: Vec<u8>) {
            let dir = tempfile::tempdir().unwrap();
            let root = Root::open(Some(dir.path())).unwrap();
            let record = record("a", format, &content);
            prop_assert!(put_record(&root, &record).unwrap());
            prop_assert!(!put_record(&root, &record).unwrap());
            prop_assert_eq!(get_records(&root, &[]).unwrap(), [record]);
        }
    }

    #[test]
    fn finds_record_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        assert_eq!(get_records(&root, &[]).unwrap(), []);
        let (a, b) = (record("a", 1, b"x"), record("b", 2, b""));
        for it in [&b, &a] {
            put_record(&root, it).unwrap();
        }
        assert_eq!(get_records(&root, &[]).unwrap(), [a, b.clone()]);
        assert_eq!(get_records(&root, &["b".to_owned(), "c".to_owned()]).unwrap(), [b]);
        put_record(&root, &record("../a", 1, b"x")).unwrap_err();
        get_records(&root, &["/etc/passwd".to_owned()]).unwrap_err();
    }

    #[test]
    fn refuses_damaged_record() {
        let dir = tempfile::tempdir().unwrap();
        let root = Root::open(Some(dir.path())).unwrap();
        put_record(&root, &record("a", 1, b"x")).unwrap();
        std::fs::write(dir.path().join("var/lib/ha-agent/records/a"), "half").unwrap();
        let error = get_records(&root, &[]).unwrap_err();
        assert_eq!(error.to_string(), "/var/lib/ha-agent/records/a is not a record");
    }
}
