package upgrade

import "fleet/node/fleet"

// lock always fails, because the upgrade guard is not implemented for Windows services.
func lock(string) (func() error, error) {
	return nil, fleet.Errorf(fleet.Unavailable, "fleet upgrade is not supported on Windows in this release")
}
