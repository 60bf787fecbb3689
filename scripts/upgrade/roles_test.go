//go:build upgrade

package upgrade

// The steps of TestUpgradeToRoles.

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

func (w *world) wantError(what string, err error, text string) {
	w.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		w.t.Errorf("%s: got %v, want an error with %q", what, err, text)
	}
}

// connect returns a client of one voter.
func (w *world) connect(h *host) *client.Client {
	api, err := client.Open(w.t.Context(), w.cred, client.Options{Addresses: []string{h.addr}})
	check(w.t, err)
	return api
}

// rolesAreRejected checks that every voter refuses to create roles, operators with roles, and
// leases while one voter runs the previous release.
func (w *world) rolesAreRejected(old *host) {
	for _, h := range w.hosts[:3] {
		for _, args := range [][]string{
			{"role", "put", "early", "--may", "SendCommand"},
			{"operator", "add", "early", "--role", "viewer", "--new", w.path("early")},
			{"operator", "add", "early", "--role", "viewer", "--service"},
			{"lease", "create", "early", "--may", "Read", "--until", "1h", "--new", w.path("early")},
		} {
			_, err := w.fleet("this", append(args, "--connect", h.addr)...)
			// If the old voter rejects a request itself, the client adds an upgrade hint. PutOperator is
			// the exception: the old voter supports and forwards it, so the error can come from an
			// upgraded leader.
			want := "not supported by the release on voter " + old.name
			if forwarded := args[0] == "operator" && strings.Contains(fmt.Sprint(err), want); h == old && !forwarded {
				want = "fleet upgrade --help"
			}
			w.wantError("through "+h.name, err, want)
		}
	}
}

// equalStates waits until all voters serialize their states to the same bytes. Each read adds an
// audit line, which changes the state, so it reads all voters at once.
func (w *world) equalStates(l *load) {
	l.pause.Lock()
	defer l.pause.Unlock()
	w.await("equal states on all voters", func() bool {
		var clients []*client.Client
		for _, h := range w.hosts[:3] {
			clients = append(clients, w.connect(h))
		}
		var wg sync.WaitGroup
		var states [3][]byte
		var errs [3]error
		for i, api := range clients {
			wg.Go(func() {
				var r io.ReadCloser
				if r, errs[i] = api.State(w.t.Context()); errs[i] == nil {
					states[i], errs[i] = io.ReadAll(r)
					r.Close()
				}
			})
		}
		wg.Wait()
		voters := map[fleet.NodeID]bool{}
		for _, api := range clients {
			voters[api.Node()] = true
			api.Close()
		}
		check(w.t, errors.Join(errs[:]...))
		return bytes.Equal(states[0], states[1]) && bytes.Equal(states[0], states[2]) && len(voters) == 3
	})
}

// roleConfines limits an operator to hosts labeled role=web: the voter h3, and the agent h4,
// which still runs the previous version. The returned function waits for the operator's
// session to end after the operator is removed.
func (w *world) roleConfines() (awaitSession func()) {
	w.mustFleet("this", "role", "put", "prod", "--may", "SendCommand", "--label", "env=prod") // accepted, because this label was signed as part of the activation
	put := []string{"role", "put", "web", "--may", "SendCommand,StartSession", "--label", "role=web"}
	_, err := w.fleet("this", put...)
	w.wantError("a role on an old label", err, "fleet node label 'h[3-4]' 'role=web'")
	w.mustFleet("this", "node", "label", "h[3-4]", "role=web")
	w.mustFleet("this", put...)
	w.mustFleet("this", "operator", "add", "oncall", "--role", "web", "--new", w.path("oncall"))
	for cli := range w.binaries {
		out, err := w.fleetAs("oncall", cli, "run", "--all", "--yes", "--", "echo $FLEET_NODE_ID >>"+w.path(cli+".ran"))
		ran, _ := os.ReadFile(w.path(cli + ".ran"))
		if want := w.nodeID("h4"); err != nil || strings.TrimSpace(string(ran)) != string(want) {
			w.t.Errorf("%s CLI: --all ran on %q, want %s: %s%v", cli, ran, want, out, err)
		}
		for _, name := range []string{"h2", "h3"} {
			_, err = w.fleetAs("oncall", cli, "run", name, "--", "true")
			w.wantError(cli+" CLI: a command on "+name, err, fmt.Sprintf("%q", name)) // not found
		}
	}

	session := w.command("oncall", "previous", "exec", "h4", "--", "sh", "-c", "echo open; exec sleep 60")
	var stderr bytes.Buffer
	session.Stderr = &stderr
	stdout, err := session.StdoutPipe()
	check(w.t, err)
	check(w.t, session.Start())
	line, _ := bufio.NewReader(stdout).ReadString('\n')
	w.mustFleet("this", "operator", "rm", "oncall")
	return func() {
		err := session.Wait()
		if line != "open\n" || err == nil || !strings.Contains(stderr.String(), "may no longer open sessions") {
			w.t.Errorf("the session of a removed operator printed %q and ended with %v: %s", line, err, &stderr)
		}
	}
}

// previousRejectsBackup has the previous CLI read a backup at the new level.
func (w *world) previousRejectsBackup() {
	file, key := w.path("this.backup"), w.path("backup.key")
	_, err := w.fleet("previous", "backup", "inspect", file, "--identity", key)
	w.wantError("backup inspect with the previous CLI", err, "made by another release")
	_, err = w.fleet("previous", "backup", "restore", file, "--identity", key, "--root-key", w.path("root.key"), "--data-dir", w.path("empty"), "--yes")
	w.wantError("backup restore with the previous CLI", err, "made by another release")
}

// restartFromSnapshots restarts all voters once they have a snapshot with the role. The
// previous version must fail on such a store and leave it usable.
func (w *world) restartFromSnapshots(voters []*host) {
	for _, h := range voters {
		w.await("a snapshot with roles on "+h.name, func() bool {
			files, _ := filepath.Glob(filepath.Join(h.data(), "quorum", "snapshots", "*[0-9]", "state.bin"))
			return slices.ContainsFunc(files, func(file string) bool {
				b, _ := os.ReadFile(file) // a newer one may have replaced it
				return bytes.Contains(b, []byte("oncall"))
			})
		})
	}
	for _, h := range voters {
		h.stop()
	}
	h := voters[0]
	h.start("previous")
	select {
	case <-h.ended:
	case <-time.After(20 * time.Second):
		h.stop()
	}
	if h.cmd.ProcessState.Success() {
		w.t.Errorf("the previous version did not fail at the new feature level\n%s", w.logs())
	}
	for _, h := range voters {
		check(w.t, os.Remove(h.log()))
		h.start("this")
	}
	for _, h := range voters {
		w.await(h.name+" to start from its snapshot", h.ready)
		log, err := os.ReadFile(h.log())
		check(w.t, err)
		if !bytes.Contains(log, []byte("restored from snapshot")) || bytes.Contains(log, []byte("failed to restore snapshot")) {
			w.t.Errorf("%s did not start from its newest snapshot:\n%s", h.name, log)
		}
	}
}
