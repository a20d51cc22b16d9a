//! What a user of DNS records sees: real Terraform and real OpenTofu, and a real BIND that each test starts for itself.
//!
//! Without BIND (`named`, Debian package bind9) the tests are left out with a word about it; where the environment
//! variable CI is set they fail.

mod workspace;

mod conflicts;
mod failures;
mod lifecycle;
mod lookups;
mod refusals;
mod secondaries;
