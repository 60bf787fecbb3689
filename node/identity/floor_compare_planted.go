//go:build planted_oldtrust

package identity

// Mutation test: any trust.json is accepted, so a fleet's first voter controls every new host.
func belowFloor(TrustFloor, *Trust) bool { return false }
