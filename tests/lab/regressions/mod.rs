//! Faults of the first release on real hosts, one to a test, through an engine alone: so each can be run against any build of the
//! provider. `make test` has quicker tests of most fixes, and leaves these to `make soak`.

mod balancer;
mod control_plane;
mod etcd;
