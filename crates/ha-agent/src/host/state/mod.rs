//! Data that the agent keeps on the host between runs: the journal, the locks and the records.

pub(crate) mod directory;
pub(crate) mod journal;
pub(crate) mod line_format;
pub(crate) mod lock;
pub(crate) mod record;
