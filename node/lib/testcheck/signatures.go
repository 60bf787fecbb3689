package testcheck

import (
	"testing"

	"fleet/node/lib/signature"
)

// CacheSignatures makes the whole process verify each valid signature only once, until the test
// ends. It is for tests in which many hosts or replicas check the same signatures. A benchmark
// should pay for every check, as real hosts do.
func CacheSignatures(t *testing.T) {
	t.Cleanup(signature.CacheAll())
}
