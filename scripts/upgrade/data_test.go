//go:build upgrade

package upgrade

// Reads of the data that must survive an upgrade or a restore.

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// oldOperators are created by the previous version, with these permissions.
var oldOperators = map[string]string{
	"reader": "Read",
	"runner": "SendCommand,AddTagsToResource",
	"guest":  "StartSession:nobody",
	"keeper": "GetSecrets,DefineParameter,StartSession",
}

// data returns what the previous CLI prints about the data from populate.
func (w *world) data() map[string]string {
	all := w.outputs("previous",
		"node ls --label env=prod -o name", "node ls --label role=web -o name", "operator ls -o json", "document show old",
		"param get /web/password", "param grant ls -o json", "backup schedule ls -o name", "run h4 --document old",
	)
	// Omit the list of removed operators, because later steps add to it.
	all["operator ls -o json"], _, _ = strings.Cut(all["operator ls -o json"], "\n  ]")
	// A host reads the secret through the grant, without a credential.
	for h, want := range map[*host]string{w.hosts[1]: "", w.hosts[2]: "test value\n"} {
		cmd := w.command("", "previous", "param", "get", "/web/password")
		cmd.Env = append(cmd.Env, "FLEET_CREDENTIAL=", "FLEET_SOCKET="+h.socket())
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

// outputs runs command lines, and returns the stdout of each.
func (w *world) outputs(cli string, lines ...string) map[string]string {
	all := map[string]string{}
	for _, line := range lines {
		if all[line] = string(w.mustFleet(cli, strings.Fields(line)...)); all[line] == "" {
			w.t.Errorf("fleet %s printed nothing", line)
		}
	}
	return all
}

// outputsAt is outputs through one host, for a voter that the credential does not list.
func (w *world) outputsAt(h *host, cli string, lines ...string) map[string]string {
	all := map[string]string{}
	for _, line := range lines {
		args := append(strings.Fields(line), "--connect", h.addr)
		all[line] = string(w.mustFleet(cli, args...))
	}
	return all
}

// definitions returns every file of "fleet export", and the replicated data that it leaves out.
func (w *world) definitions(cli string) map[string]string {
	all := w.outputs(cli, "node ls -o name", "operator ls -o json", "lease ls -o json", "param get /web/password", "backup schedule ls -o name",
		"window history nightly -o json", "runbook history nap -o json")
	dir := w.t.TempDir()
	w.mustFleet(cli, "export", dir)
	check(w.t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		all[strings.TrimPrefix(path, dir)] = string(b)
		return err
	}))
	return all
}

// history returns data that hosts store outside the log.
func (w *world) history() map[string]string {
	return w.outputs("previous", "state history kept h4 -o json", "session ls --operator tester -o name", "audit ls --action DefineRole -o json")
}
