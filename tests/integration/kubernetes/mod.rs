//! Tests of the control plane's actions with real Kubernetes and etcd on local hosts, without Terraform or OpenTofu.

mod load;
mod local;

mod answers;
mod failures;
mod lifecycle;
mod minors;
mod rolling;
