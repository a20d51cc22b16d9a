//! Backups of etcd: when one is taken and by whom, what is kept, what stands next to a snapshot, and whether its pages hold
//! together. Pure.
//!
//! The agent takes snapshots on its own, whether anybody runs Terraform or not: [`Settings`] is the file with its configuration.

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
