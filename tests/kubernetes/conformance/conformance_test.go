// Package conformance runs the official Gateway API conformance suite. ../walk_conformance.py prepares the cluster and passes the flags.
package conformance

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"sigs.k8s.io/gateway-api/conformance"
)

var meshManifests = flag.String("mesh-manifests", "", "a file that replaces the base manifests of the mesh tests")

func TestConformance(t *testing.T) {
	options := conformance.DefaultOptions(t)
	if *meshManifests != "" {
		options.ManifestFS = append(options.ManifestFS, os.DirFS(filepath.Dir(*meshManifests)))
		options.MeshManifests = filepath.Base(*meshManifests)
	}
	conformance.RunConformanceWithOptions(t, options)
}
