//! Tests of the control plane's actions with real Kubernetes and etcd on local hosts, without Terraform or OpenTofu.
//!
//! Without the binaries (`scripts/lab/binaries`) the tests print a notice and are skipped, or fail if the environment variable CI is
//! set.

mod load;
mod local;

mod failures;
mod lifecycle;
mod minors;
mod rolling;
