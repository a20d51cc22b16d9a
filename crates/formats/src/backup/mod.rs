//! Formats and rules of etcd backups: the schedule, the choice of host, retention, manifests and the verification of snapshots. This
//! module performs no I/O of its own.
//!
//! The agent takes snapshots independently of Terraform runs. [`Settings`] is its configuration file.

mod activity;
mod bucket;
mod clock;
mod disk;
mod drill;
pub mod lineage;
mod listing;
mod manifest;
mod metrics;
pub mod pages;
mod retention;
mod schedule;
mod settings;
mod slot_decision;
mod space;
mod verification;

pub use self::activity::{Activity, Failure, Success, activity_path};
pub use self::bucket::{Bucket, BucketError, Keys, ObjectStore};
pub use self::clock::{is_future, trusted_until};
pub use self::disk::{DirectoryFault, disk_record};
pub use self::drill::{Listed, drill_candidate, drill_due};
pub use self::listing::{
    Found, Selection, leaving, object, own, surplus, time_in, together, with_inherited,
};
pub use self::manifest::{
    Compression, KeyValueHash, MAX_MANIFEST, Manifest, ManifestError, Upgrade,
};
pub use self::metrics::{metrics, metrics_path};
pub use self::retention::{NEWEST_KEPT, Retention, StoredSnapshot, forget};
pub use self::schedule::{Schedule, ScheduleError, UnixSeconds, stamp, unstamp};
pub use self::settings::{
    Cluster, Drill, Member, Settings, SettingsError, Store, is_of, superseded_directory,
};
pub use self::slot_decision::{Missed, SlotDecision, own_slot_decision, slot_decision};
pub use self::space::{Neighbour, SPARE, Space, expected_size, expendable, freeing};
pub use self::verification::{Proof, ProofError};
