package testcheck

import (
	"os"
	"slices"
	"strings"

	"fleet/node/lib/signature"
)

// Tests verify each signature once per process. Benchmarks pay for every check, as real hosts do.
func init() {
	// Flags are not parsed yet.
	benchmarking := slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "-test.bench") })
	signature.CacheAll = !benchmarking
}
