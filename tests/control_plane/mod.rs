//! What a user of control planes sees: real engines, local hosts, real etcd, and real Kubernetes.
//!
//! Without the binaries (`scripts/lab-binaries kubernetes 1.34.4`, and etcd 3.6.16) the tests are left out with a word about
//! it; where the environment variable CI is set they fail. Each scenario runs with one engine: what differs between engines is
//! tested with what starts faster.

mod cas;
mod company;
mod credentials;
mod lifecycle;
mod lockouts;
mod login;
mod monitoring;
mod nodes;
mod one_node;
mod published;
mod recovery;
mod restores;
mod rotations;
mod sequences;
mod versions;
