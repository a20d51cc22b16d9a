// Package acceptance applies configurations of the probe provider with a real engine, through terraform-plugin-testing, which requires
// an empty plan after every apply. Tests that the framework cannot express, such as reading warnings or sending interrupts, run the
// engine directly in a workspace.
//
// PROBE_BINARY names the provider. TF_ACC_TERRAFORM_PATH names the engine, Terraform or OpenTofu; the default is terraform on PATH.
package acceptance
