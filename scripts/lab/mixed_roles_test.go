//go:build upgrade && !lab

package lab_test

// The steps of TestMixedVersions that concern the upgrade to entry.RoleLevel.

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
)

func (w *world) path(name string) string { return filepath.Join(w.dir, name) }

// oldOperators are created by the previous version, with these permissions.
var oldOperators = map[string]string{
	"reader": "Read",
	"runner": "SendCommand,AddTagsToResource",
	"guest":  "StartSession:nobody",
	"keeper": "GetSecrets,DefineParameter,StartSession",
}

// populate stores data with the previous version.
func (w *world) populate() {
	w.recipient = strings.TrimSpace(string(w.mustFleet("this", "backup", "keygen", w.path("backup.key"))))
	check(w.t, os.WriteFile(w.path("old.yaml"), []byte(`schemaVersion: "2.2"
mainSteps: [{name: old, action: "aws:runShellScript", inputs: {runCommand: ["echo old"]}}]
`), 0o600))
	check(w.t, os.WriteFile(w.path("secret"), []byte("test value"), 0o600))
	check(w.t, os.Mkdir(w.path("backups"), 0o700))
	for name, may := range oldOperators {
		cli := "previous"
		if strings.Contains(may, ":") { // only its voters accept an account
			cli = "this"
		}
		w.mustFleet(cli, "operator", "add", name, "--new", w.path(name), "--may", may)
	}
	for _, args := range [][]string{
		{"node", "label", "h[3-4]", "role=web"},
		{"document", "put", w.path("old.yaml")},
		{"param", "put", "/web/password", "--secret", "--file", w.path("secret")},
		{"param", "grant", "put", "/web/", "--label", "role=web"},
		{"backup", "schedule", "put", "nightly", "--directory", w.path("backups"), "--recipient", w.recipient},
		{"run", "h4", "--document", "old"},
	} {
		w.mustFleet("previous", args...)
	}
	w.oldCommand = strings.Fields(string(w.mustFleet("previous", "command", "ls", "-o", "name")))[0]
}

// data returns what the previous CLI prints about the data from populate.
func (w *world) data() map[string]string {
	all := map[string]string{}
	for _, line := range []string{
		"node ls --label env=prod -o name", "node ls --label role=web -o name", "operator ls -o json", "document show old",
		"param get /web/password", "param grant ls -o json", "backup schedule ls -o name", "run h4 --document old",
	} {
		all[line] = string(w.mustFleet("previous", strings.Fields(line)...))
		if all[line] == "" {
			w.t.Errorf("fleet %s printed nothing", line)
		}
	}
	// Leave out the former operators, to which later steps add one.
	all["operator ls -o json"], _, _ = strings.Cut(all["operator ls -o json"], "\n  ]")
	// A host reads the secret through the grant, without a credential.
	for h, want := range map[*host]string{w.hosts[1]: "", w.hosts[2]: "test value\n"} {
		cmd := w.command("", "previous", "param", "get", "/web/password")
		cmd.Env = append(cmd.Env, "FLEET_CREDENTIAL=", "FLEET_SOCKET="+filepath.Join(h.data(), "fleet.sock"))
		if out, err := cmd.Output(); string(out) != want {
			w.t.Errorf("%s read %q through the grant, want %q: %v", h.name, out, want, err)
		}
	}
	return all
}

// permissions returns the exit code and output of what each old operator tries with
// the previous CLI.
func (w *world) permissions() map[string]string {
	all, codes := map[string]string{}, map[int]bool{}
	for name := range oldOperators {
		for _, line := range []string{
			"node ls -o name", "operator ls -o name", "document show old", "param ls -o name", "param get /web/password",
			"command output " + w.oldCommand, "run h2 -- echo hello", "exec h4 -- id -un", "exec nobody@h4 -- id -un",
			"node label h2 rack=b7 -o name", "param put /web/colour blue -o name", "target put mine --node h2",
		} {
			cmd := w.command(name, "previous", strings.Fields(line)...)
			out, _ := cmd.Output() // the exit code is compared
			codes[cmd.ProcessState.ExitCode()] = true
			all[name+": "+line] = fmt.Sprintf("exit code %d: %s", cmd.ProcessState.ExitCode(), out)
		}
		_, _ = w.fleet("previous", "param", "rm", "/web/colour") // only some operators can create it
	}
	if !codes[0] || !codes[4] {
		w.t.Errorf("want both successes and denials, got %q", all)
	}
	return all
}

func (w *world) same(what string, before, after map[string]string) {
	for _, key := range slices.Sorted(maps.Keys(before)) {
		if before[key] != after[key] {
			w.t.Errorf("%s: %s: got %q, want %q", what, key, after[key], before[key])
		}
	}
}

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

// rolesAreRejected asks each voter for a role, its holders and a lease while one is old.
func (w *world) rolesAreRejected(old *host) {
	for _, h := range w.hosts[:3] {
		for _, args := range [][]string{
			{"role", "put", "early", "--may", "SendCommand"},
			{"operator", "add", "early", "--role", "viewer", "--new", w.path("early")},
			{"operator", "add", "early", "--role", "viewer", "--service"},
			{"lease", "create", "early", "--may", "Read", "--until", "1h", "--new", w.path("early")},
		} {
			_, err := w.fleet("this", append(args, "--connect", h.addr)...)
			// The client explains the old voter's answer. That voter knows PutOperator, so it
			// forwards the request, and a leader of this release answers instead.
			want := "not supported by the release on voter " + old.name
			if forwarded := args[0] == "operator" && strings.Contains(fmt.Sprint(err), want); h == old && !forwarded {
				want = "fleet upgrade --help"
			}
			w.wantError("through "+h.name, err, want)
		}
	}
}

// equalStates waits until all voters serialize their states to the same bytes.
func (w *world) equalStates(l *load) {
	l.pause.Lock()
	defer l.pause.Unlock()
	w.await("equal states on all voters", func() bool {
		states, voters := map[fleet.Digest]bool{}, map[fleet.NodeID]bool{}
		for _, h := range w.hosts[:3] {
			api := w.connect(h)
			r, err := api.State(w.t.Context())
			check(w.t, err)
			b, err := io.ReadAll(r)
			check(w.t, err)
			states[fleet.Sum(b)], voters[api.Node()] = true, true
			r.Close()
			api.Close()
		}
		return len(states) == 1 && len(voters) == 3
	})
}

// roleConfines limits an operator to role=web, which the voter h3 and the agent h4
// have. The agent still runs the previous version.
// It returns a function that waits for their session to end after their removal.
func (w *world) roleConfines() (awaitSession func()) {
	w.mustFleet("this", "role", "put", "prod", "--may", "SendCommand", "--label", "env=prod") // signed in the activation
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

// previousRejectsBackup has the previous CLI make and read a backup at the new level.
func (w *world) previousRejectsBackup() {
	_, err := w.fleet("previous", "backup", "create", w.path("late.backup"), "--recipient", w.recipient)
	w.wantError("backup create with the previous CLI", err, "write the backup: restore snapshot")
	file, key := w.path("this.backup"), w.path("backup.key")
	_, err = w.fleet("previous", "backup", "inspect", file, "--identity", key)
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
