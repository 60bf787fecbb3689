//go:build upgrade

package upgrade

// Hosts, clients and fleets from before the last release. The lab's TestOldReleases has the same
// cases with "fleet upgrade" and systemd.

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"testing"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// tooOld is the newest release that this tree does not work with.
const tooOld = "0.5.0"

const oldHostName = "behind"

// joinOldHost adds a host of the version "too old". It is not one of w.hosts.
func (w *world) joinOldHost() *host {
	token := w.path("behind.token")
	w.mustFleet("previous", "activation", "create", "--token-file", token)

	h := w.newHost(oldHostName)
	h.join("too old", token)
	w.mustFleet("previous", "run", h.name, "--", "true")
	return h
}

// upgradeOldHost checks that an upgraded fleet reports the host and runs nothing there, until it is upgraded too.
func (w *world) upgradeOldHost(h *host) {
	isReported := func() bool {
		status, _ := w.fleet("this", "status", "-o", "json", "--socket", w.hosts[0].socket()) // a warning sets the exit code
		return bytes.Contains(status, []byte(fleet.WarnHostTooOld))
	}
	witness := w.path("ran-on-old-host")

	w.await("the warning about "+h.name, isReported)
	w.await("the leader to get a heartbeat from "+h.name, func() bool {
		_, err := w.fleet("this", "run", h.name, "--", "true")
		return err != nil
	})
	_, err := w.fleet("this", "run", h.name, "--", "touch", witness)
	w.wantError("a command on the old host", err, fleet.ReasonHostTooOld)
	if _, err := os.Stat(witness); !errors.Is(err, fs.ErrNotExist) {
		w.t.Errorf("the command ran on the old host: %v", err)
	}

	h.stop()
	h.start("this")
	w.await("the warning to end", func() bool { return !isReported() })
	w.mustFleet("this", "run", h.name, "--", "touch", witness)
	_, err = os.Stat(witness)
	check(w.t, err)
	h.stop()
}

// TestOldFleet replaces the binaries of a fleet that is too old by hand, as apt or dnf would, while one voter is off.
func TestOldFleet(t *testing.T) {
	t.Parallel()
	w := newWorld(t, map[string]string{"previous": releaseBinary(t, tooOld), "this": snapshottingBinary(t)})
	first, second, off := w.hosts[0], w.hosts[1], w.hosts[2]
	w.mustFleet("previous", "target", "put", "kept", "--node", "h4")

	_, err := w.fleet("this", "target", "rm", "kept")
	w.wantError("this client on the old fleet", err, "upgrade all voters to "+Last+" first")

	off.stop()
	for _, h := range []*host{first, second} {
		h.stop()
		h.start("this")
	}
	w.await("the new voters to serve", first.serves)

	// The level rises only as far as it must, because the third voter might run the last release.
	if got := w.level(); got != entry.MinLevel {
		t.Errorf("got feature level %d, want %d", got, entry.MinLevel)
	}
	w.mustFleet("this", "target", "show", "kept")
	w.mustFleet("this", "run", first.name, "--", "true")

	_, err = w.fleet("previous", "target", "rm", "kept")
	w.wantError("the old client on the new fleet", err, "this client is too old")

	off.start("this")
	w.await("the feature level of this version", func() bool { return w.level() == entry.MaxLevel })
	w.mustFleet("this", "target", "show", "kept")
}
