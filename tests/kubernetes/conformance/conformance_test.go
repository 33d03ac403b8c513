// Package conformance runs the official Gateway API conformance suite. ../walk_conformance.py prepares the cluster and passes the flags.
package conformance

import (
	"testing"

	"sigs.k8s.io/gateway-api/conformance"
)

func TestConformance(t *testing.T) {
	conformance.RunConformance(t)
}
