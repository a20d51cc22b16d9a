//! Regression tests for bugs of the first release, one bug each. They use only Terraform or OpenTofu and real hosts, so they run against
//! any build of the provider. `make soak` runs them; `make ci` has faster tests of most fixes.

mod control_plane;
mod etcd;
mod load_balancer;
