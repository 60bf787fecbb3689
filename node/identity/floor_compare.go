//go:build !planted_oldtrust

package identity

// belowFloor reports whether a trust.json is older than a floor.
func belowFloor(floor TrustFloor, t *Trust) bool { return floor.Above(t.Floor()) }
