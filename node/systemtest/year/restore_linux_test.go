package year

// Restores in the year simulation that cannot learn of earlier ones.

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/sim"
	"fleet/node/spec/definition"
)

// safeKey is a copy of the root key that records nothing that is signed later.
func (y *year) safeKey() string { return filepath.Join(y.Dir, "safe.key") }

func (y *year) copyKeyToSafe([]string) error {
	current, _ := y.RootKey()
	sim.CopyKeyFile(y.T, current.Path, y.safeKey())
	return nil
}

// restoreInBlackout restores the last backup with the key from the safe, while all hosts are off.
// With "twice", another host was restored just before, unknown to the second one.
func (y *year) restoreInBlackout(args []string) error {
	if y.lastBackup == nil {
		return errSkipped
	}

	on := args[0]
	return y.rebuild(on, func() error {
		for _, name := range yearHosts {
			testcheck.NoError(y.T, y.powerOff([]string{name}))
		}
		y.model.restore(y.backedUp)

		if args[1] == "twice" {
			other := yearHosts[(slices.Index(yearHosts, on)+1)%len(yearHosts)]
			if err := y.restoreFollowingHints(other); err != nil {
				return err
			}
			y.pass(time.Minute)
		}
		return y.restoreFollowingHints(on)
	})
}

// errFormerKey stands for an operator who remembers a rotation that the host has missed.
// TestRestoreWithFormerRootKey covers one who does not.
var errFormerKey = errors.New("the key in the safe was rotated")

// restoreFollowingHints restores on a host, and does what each refusal advises.
func (y *year) restoreFollowingHints(on string) (err error) {
	const attempts = 3 // one more than there are hints
	for range attempts {
		err = y.restoreFromSafe(on)
		switch hint := fleet.HintOf(err); {
		case strings.Contains(hint, "move it away and restore again"):
			testcheck.NoError(y.T, os.RemoveAll(y.DataDir(on+"/quorum")))
		case strings.Contains(hint, `use the file that "fleet root-key rotate"`), errors.Is(err, errFormerKey):
			testcheck.NoError(y.T, y.copyKeyToSafe(nil))
		default:
			return err
		}
	}
	return err
}

func (y *year) restoreFromSafe(on string) error {
	borrowed := filepath.Join(y.Dir, "borrowed.key")
	sim.CopyKeyFile(y.T, y.safeKey(), borrowed)
	file, root, err := identity.OpenRootKeyFile(borrowed, nil)
	testcheck.NoError(y.T, err)

	confirm := func(*enrollment.Recoverable) error {
		if _, current := y.RootKey(); current.Public() != root.Public() {
			return errFormerKey
		}
		return nil
	}
	_, err = enrollment.RestoreFleet(y.T.Context(), enrollment.RestoreOptions{
		DataDir: y.DataDir(on),
		Backup:  y.lastBackup,
		Root:    root,
		File:    file,
		Confirm: confirm,
		Now:     y.Now,
		Dial:    y.Hosts[on].DialContext,
	})
	return err
}

// writeAfterRebuild makes a change that must survive the return of the other hosts.
func (y *year) writeAfterRebuild() error { return y.parameter("/rebuilt", definition.TypeString) }
