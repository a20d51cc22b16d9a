//! What a user of load balancers sees: real Terraform and real OpenTofu, local hosts, and real HAProxy and Nginx.
//!
//! Without these (`scripts/setup-debian`) the tests are left out with a word about it; where the environment variable
//! CI is set they fail.

mod workspace;

mod failures;
mod lifecycle;
mod nginx;
