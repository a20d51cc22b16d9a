//! End-to-end tests of load balancers with Terraform and OpenTofu, local hosts, and real HAProxy and Nginx.
//!
//! Without the proxies (`scripts/tools/debian`) the tests print a notice and are skipped, or fail if the environment variable CI is set.

mod workspace;

mod confinement;
mod failures;
mod lifecycle;
mod nginx;
mod overload;
