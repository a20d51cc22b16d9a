//! Tests that the service catches a provider's violations of Terraform's rules before Terraform sees them.
//!
//! The rules are those that Terraform enforces on a provider's responses (`internal/plans/objchange`
//! and `docs/plugin-protocol` in its sources). The numbers are only for this table. `gate::`,
//! `schema::` and `plan::properties` are unit tests next to the code, which try each rule in every
//! nesting; the others are modules of this test, which send real messages to a rogue provider.
//!
//! | rule | covered by |
//! |---|---|
//! | 1 there is a provider schema, even if it is empty | by type: `Provider::Config` is a model |
//! | 2 each schema has a block | by type: `Schema::to_proto` always writes one |
//! | 3 types are valid JSON | by type: `Type`; `types::` tests its notation |
//! | 4 an attribute has a type or nested attributes, not both | by type: `Shape` |
//! | 5 required, optional, computed exclude each other | by type: `Presence`; `schema::validates_presence` |
//! | 6 names are lower-case and not reserved | `schema::validates_names` |
//! | 7 limits of nested blocks | not served: there are no blocks |
//! | 8 nothing in a set is dynamic or write-only | `schema::validates_sets` |
//! | 9 versions are not negative | `schema::validates_versions` |
//! | 10 a deprecation message only with a deprecation | by type: one `Option` gives both |
//! | 11 computed blocks | not served |
//! | 12 identities hold primitives and lists, for import | `schema::validates_identities` |
//! | 13, 69–72 functions | not served |
//! | 14, 73, 76 list resources | not served |
//! | 15 a response has at most 64 MiB | not checked |
//! | 16–21 values on the wire | `wire::`, and `cty` against the client's own codec |
//! | 22 severities and paths are valid | by type: `Severity`, `Path` |
//! | 23 a plan has the type of the schema | `plan::reports_invalid_plan` |
//! | 24 a plan exists exactly when it is configured | `gate::`; by type: a plan is a model |
//! | 25, 26 a planned value is configured, stored or computed | `plan::reports_invalid_plan`, `gate::` |
//! | 27 the same inside nested attributes, with equal elements | `gate::`, and `plan::properties` |
//! | 28, 53 nested blocks are empty, never null | not served |
//! | 29 write-only values are planned as null, in a replacement too | `plan::reports_invalid_plan` |
//! | 30 a path that demands replacement exists | `plan::refuses_unknown_replacement_path`, `gate::` |
//! | 31 the plan of a destroy is null | `plan::plans_destroy` |
//! | 32 a replacement is planned a second time, as a create | `plan::plans_replacement_twice` |
//! | 33 a second plan inside apply gives the same | `plan::properties`; else up to the resource |
//! | 34 nothing is deferred unless the client allows it | by type: no response is deferred |
//! | 35 a planned identity conforms and is known | by type: it is the prior one |
//! | 36 an unconfigured computed value stays what it was | `plan::keeps_unconfigured_values` |
//! | 37 a new state has the type of the schema | `apply::saves_state_after_invalid_result` |
//! | 38 write-only values are null in a new state | the same |
//! | 39 a new state is fully known | the same |
//! | 40 a new state is present, and matches the plan and its refinements | the same, `gate::` |
//! | 41 collections keep their elements | `gate::`, and `plan::properties` |
//! | 42 a delete without error leaves nothing | `apply::reports_remaining_object` |
//! | 43–46 errors, panics and lost connections keep the state | `apply::`, `process::` |
//! | 47 a new identity is known and conforms | `apply::refuses_unknown_identity` |
//! | 48 nothing of a panic goes to stderr | `isolate::`, and the tests of the process |
//! | 49 null means that the object is gone | by type: `Read::Gone` |
//! | 50 after an error the old state stays whole | `observation::keeps_state_after_failed_read` |
//! | 51 the result of a read can be stored | `observation::reports_invalid_read` |
//! | 52 private data and identity are always echoed | `observation::`, `apply::` |
//! | 54 an import gives one object | by type: `Imported` |
//! | 55 an imported object has the requested type | by type: the service names it |
//! | 56 an import by identity has an identity | `observation::keeps_identity_of_import` |
//! | 57 an import has a state | by type: `Imported::object` |
//! | 58 write-only values are null in an imported state | `observation::reports_invalid_import` |
//! | 59 a read follows an import | nothing to do here |
//! | 60 states of newer versions are refused | by Terraform |
//! | 61 an upgraded state is there and can be stored | `observation::keeps_object_during_upgrade` |
//! | 62 an upgrade also runs at equal versions, and ignores extra keys | `observation::reads_state_of_same_version` |
//! | 63 an upgraded identity is known and conforms | `observation::upgrades_identity` |
//! | 64 moves between types | not served: always an error, `observation::refuses_move` |
//! | 65 data is there, known and conforms | `observation::reports_invalid_data_source` |
//! | 66 an ephemeral result follows the rules of a plan | `ephemeral::` |
//! | 67 a renewal gives the whole private data | `ephemeral::`; by type: `Renewed` |
//! | 68 an ephemeral resource may be opened twice | up to the resource |
//! | 74, 75 actions | not served |
//! | 77 errors are diagnostics, never a status | every test: the calls are unwrapped |
//! | 78 `StopProvider` responds immediately, and running calls return | `process::cancels_only_running_calls` |
//! | 79, 80 parallel calls, many runs of one process | the tests of the process |
#![allow(clippy::unnecessary_wraps, reason = "a message has optional fields")]

mod apply;
mod client;
mod ephemeral;
mod observation;
mod plan;
mod process;
mod rogue;
