//! Control planes of real Kubernetes on real etcd, on local hosts: what the actions achieve, without any engine.
//!
//! Without the binaries (`scripts/lab-binaries`) the tests are left out with a word about it; where the environment variable
//! CI is set they fail.

mod load;
mod local;

mod failures;
mod lifecycle;
mod minors;
mod rolling;
