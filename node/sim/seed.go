package sim

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// Seed returns FLEET_SEED, or else a random seed. It logs the seed, so that a failure can be repeated.
func Seed(t *testing.T) uint64 {
	t.Helper()
	seed := rand.Uint64()
	if text := os.Getenv("FLEET_SEED"); text != "" {
		var err error
		seed, err = strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("FLEET_SEED is %q, want a number", text)
		}
	}

	t.Logf("FLEET_SEED=%d", seed)
	return seed
}

// Random returns a random source that starts from Seed.
func Random(t *testing.T) *rand.Rand {
	t.Helper()
	return rand.New(rand.NewPCG(Seed(t), 1))
}
