//! End-to-end tests of DNS records with Terraform and OpenTofu. Each test starts its own BIND.
//!
//! Without BIND (`named`, Debian package bind9) the tests print a notice and are skipped, or fail if the environment variable CI is set.

mod workspace;

mod conflicts;
mod failures;
mod lifecycle;
mod lookups;
mod refusals;
mod secondaries;
