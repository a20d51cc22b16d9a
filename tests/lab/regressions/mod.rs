//! Faults of the first release on real hosts, one to a test, through an engine alone: so each can be run against any build of the
//! provider. `make test` has quicker tests of the same fixes; these are for `make soak`.

mod balancer;
mod control_plane;
mod etcd;
