//go:build planted_ignoreio

package quorum

import (
	"strings"
	"syscall"
)

// storeResult deliberately ignores disk errors, for mutation testing.
func storeResult(err error) error {
	if err != nil && strings.HasSuffix(err.Error(), syscall.EIO.Error()) {
		return nil
	}
	return err
}
