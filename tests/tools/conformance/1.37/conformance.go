// Package conformance keeps what the end-to-end tests need in go.mod.
package conformance

import _ "k8s.io/kubernetes/test/e2e"
