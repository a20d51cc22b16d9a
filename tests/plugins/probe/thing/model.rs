//! The schema of `probe_thing`, with an attribute for each feature of `tfplugin`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tfplugin::model;
use tfplugin::model::{Timeouts, Unordered};
use tfplugin::value::{Datum, Number, Secret, Value};

model! {
    /// An object that is a JSON file.
    pub struct ThingModel {
        /// `thing-<name>`.
        id: Value<String> = computed(),
        /// Name of the object's file. Lower-case letters, digits and `-`, beginning with a letter.
        name: Value<String> = required().replaces().check(text("a name of lower-case letters, digits and `-`, beginning with a letter", is_name)),
        /// Free text.
        note: Value<String> = optional(),
        /// Size in units.
        size: Value<i64> = optional().default(1).restarts("the thing").check(between(1, 10)),
        /// Any number, kept exactly.
        ratio: Value<Number> = optional(),
        /// Kind of the thing.
        kind: Value<String> = optional().default("small").check(one_of(&["small", "large"])).refuses_change().alternative("Create a second thing of the other kind."),
        /// A sensitive value, which is stored in the state.
        secret: Value<Secret<String>> = optional().sensitive(),
        /// A write-only value, which is not stored in the state.
        password: Value<Secret<String>> = optional().write_only(),
        /// Increase this number to send `password` again.
        password_version: Value<i64> = optional(),
        /// A map of strings.
        tags: Value<BTreeMap<String, String>> = optional().records_change(),
        /// A set of strings.
        labels: Value<BTreeSet<String>> = optional().records_change(),
        /// A list of strings.
        parts: Value<Vec<Value<String>>> = optional().records_change(),
        /// A single nested object.
        settings: Value<Settings> = optional(),
        /// A map of nested objects.
        members: Value<BTreeMap<String, Member>> = optional().changes("members join and leave in place"),
        /// A list of nested objects.
        rules: Value<Vec<Rule>> = optional(),
        /// A set of nested objects.
        groups: Value<Unordered<Group>> = optional(),
        /// A value of any type.
        anything: Value<Datum> = optional(),
        /// Former name of `note`.
        old: Value<String> = optional().deprecated("Use `note` instead."),
        /// Derived from `name`, `note` and `size`.
        fingerprint: Value<String> = computed().changes_with(&["name", "note", "size"]),
        /// Number of times that the object was written.
        serial: Value<i64> = computed().changes_always(),
        /// Differences that the next apply repairs.
        drift: Value<Vec<String>> = computed().planned_as(Datum::List(Vec::new())),
        /// Prevents the destruction of the object.
        protected: Value<bool> = optional().default(false).records_change(),
        /// A fault to inject: `create`, `create-partial`, `update`, `delete`, `read` or `panic`.
        fail: Value<String> = optional().records_change().check(one_of(&["create", "create-partial", "update", "delete", "read", "panic"])),
        /// Duration of a create or update, which runs in steps of 50 ms.
        delay: Value<Duration> = optional().records_change(),
        /// Timeouts of the operations.
        timeouts: Value<Timeouts> = timeouts(60, 60, 30, 60),
    }
}

model! {
    /// Settings of a thing.
    pub struct Settings {
        /// Operating mode.
        mode: Value<String> = optional().default("slow").check(one_of(&["slow", "fast"])),
        /// Depth, as an optional number.
        depth: Value<i64> = optional(),
        /// The effective mode and depth, as `<mode>/<depth>`.
        effective: Value<String> = computed().changes_with(&["mode", "depth"]),
    }
}

model! {
    /// A member of a thing.
    pub struct Member {
        /// Address of the member.
        address: Value<String> = required().check(not_empty()),
        /// Port that the member listens on.
        port: Value<u16> = optional().default(2380),
        /// `address:port`.
        endpoint: Value<String> = computed().changes_with(&["address", "port"]),
        /// The machine.
        host: Value<Host> = optional(),
    }
}

model! {
    /// The machine of a member.
    pub struct Host {
        /// User name for the login.
        user: Value<String> = optional().default("root"),
        /// Key for the login.
        key: Value<Secret<String>> = optional().sensitive(),
    }
}

model! {
    /// A rule of a thing.
    pub struct Rule {
        /// Pattern that the rule matches. The attribute's name is a keyword in Rust.
        r#match: Value<String> = required(),
        /// Weight of the rule.
        weight: Value<Number> = optional(),
    }
}

model! {
    /// A group of a thing.
    pub struct Group {
        /// Title of the group.
        title: Value<String> = required(),
        /// Roles of the group.
        roles: Value<BTreeSet<String>> = optional(),
    }
}

model! {
    /// The identity of a thing.
    pub struct ThingIdentity {
        /// Name of the thing.
        name: Value<String> = required(),
        /// Directory that holds the thing's file.
        directory: Value<String> = optional(),
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|it: char| it.is_ascii_lowercase())
        && text.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-')
}
