//! Formats and rules of etcd backups: the schedule, the choice of host, retention, manifests and the verification of snapshots. This
//! module performs no I/O of its own.
//!
//! The agent takes snapshots independently of Terraform runs. [`Settings`] is its configuration file.

mod bucket;
mod disk;
mod found;
mod manifest;
pub mod pages;
mod proof;
mod retention;
mod schedule;
mod settings;
mod slot_decision;

pub use self::bucket::{Bucket, BucketError, Keys, ObjectStore};
pub use self::disk::{MissingDisk, NOT_MOUNTED, disk_record};
pub use self::found::{Found, Selection, leaving, object, own, surplus, together};
pub use self::manifest::{Compression, MOST_MANIFEST, Manifest, ManifestError};
pub use self::proof::{Proof, ProofError};
pub use self::retention::{Retention, StoredSnapshot, forget};
pub use self::schedule::{Schedule, ScheduleError, UnixSeconds, stamp, unstamp};
pub use self::settings::{Cluster, Member, Settings, SettingsError, Store, is_of};
pub use self::slot_decision::{Missed, SlotDecision, slot_decision};
