package patch

// Only one command at a time may scan or patch a host. Its worker process holds a lock on a file in
// the directory of the patch state.

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/filelock"
	"fleet/node/lib/sleep"
	"fleet/node/system/pkgtool"
)

const (
	lockFile   = "lock"
	holderFile = "holder" // names the last command that held the lock
)

func holdsLock(dir, command string) bool {
	return string(pkgtool.ReadSmall(filepath.Join(dir, holderFile))) == command && lockHeld(dir)
}

// lockHeld tests the patch lock by taking it for a moment. An error counts as not held.
func lockHeld(dir string) bool {
	release, free, err := filelock.Try(filepath.Join(dir, lockFile))
	if free {
		release()
	}
	return !free && err == nil
}

// awaitLock takes the host's patch lock for a command, waiting up to wait for it.
func awaitLock(ctx context.Context, dir, command string, wait time.Duration) (release func(), err error) {
	began := time.Now()
	for {
		release, ok, err := filelock.Try(filepath.Join(dir, lockFile))
		if err != nil {
			return nil, err
		}
		if ok {
			_ = os.WriteFile(filepath.Join(dir, holderFile), []byte(command), 0o600) // a full disk is reported later
			_ = os.Remove(filepath.Join(dir, progressFile))                          // only a crash leaves it
			return release, nil
		}
		if time.Since(began) >= wait || !sleep.For(ctx, time.Second) {
			return nil, fleet.Errorf(fleet.Conflict, "another command is patching this host")
		}
	}
}
