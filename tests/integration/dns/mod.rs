//! End-to-end tests of DNS records with Terraform and OpenTofu. Each test starts its own BIND, or Knot.
//!
//! Without BIND (`named`, Debian package bind9) the tests are recorded as skipped, or fail if the environment variable CI is set.

mod workspace;

mod conflicts;
mod failures;
mod knot;
mod lifecycle;
mod lookups;
mod refusals;
mod secondaries;
