// Package goplugin drives the probe provider with go-plugin, the client library that Terraform uses. It tests the layer below the
// provider protocol: startup, certificates, health checks, logs and shutdown.
//
// PROBE_BINARY names the provider to drive.
package goplugin
