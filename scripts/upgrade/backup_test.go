//go:build upgrade

package upgrade

import (
	"encoding/json"
	"os"
	"testing"

	"fleet/node/operator/backups"
	"fleet/raftfsm/entry"
)

// TestReleasedBackups has each client back up a fleet of this tree, and one of a future
// release with the next feature level. Every backup must restore whole.
func TestReleasedBackups(t *testing.T) {
	t.Parallel()
	const declaration = "MaxLevel  uint32 = "
	this := Build(t, "../..", "this")
	w := newWorld(t, map[string]string{
		"0.2.0": Binary(t, "0.2.0"), "0.3.0": Binary(t, "0.3.0"), "previous": this, "this": this,
		"next": buildChanged(t, "next", "raftfsm/entry/features.go", map[string]string{declaration: declaration + "1 + "}),
	})
	levels := map[string]uint32{"0.2.0": 4, "0.3.0": 5, "this": entry.MaxLevel, "next": entry.MaxLevel + 1}
	w.populate()
	w.populateLevel5()
	w.mustFleet("this", "operator", "add", "cron", "--may", "CreateBackup", "--new", w.path("cron"))
	want := w.definitions("this")
	clients, h := []string{"0.2.0", "0.3.0", "this"}, w.hosts[0]
	for _, server := range []string{"this", "next"} {
		if server == "next" {
			h.stop()
			h.start(server)
			w.await("the next feature level", func() bool { return h.ready() && w.level() == levels[server] })
		}
		for _, cli := range clients {
			w.cronBackup(cli, w.path(cli+"-of-"+server), cli == "this" && server == "next")
		}
		commands := w.outputs(server, "command ls -o json")
		for _, cli := range clients {
			t.Logf("restoring the backup that %s made at level %d", cli, levels[server])
			for _, h := range w.hosts {
				h.stop()
			}
			check(t, os.RemoveAll(h.data()))
			restore := []string{"backup", "restore", w.path(cli + "-of-" + server), "--identity", w.path("backup.key"),
				"--root-key", w.path("root.key"), "--data-dir", h.data(), "--yes"}
			if levels[cli] < levels[server] {
				_, err := w.fleet(cli, append(restore, "--force")...)
				w.wantError("a restore by "+cli, err, "pgrade fleet on this machine, then try again")
			}
			w.mustFleet(server, restore...)
			h.start(server)
			w.await(h.name+" to lead", h.ready)
			w.same("the backup of "+cli, want, w.definitions(server))
			w.same("the backup of "+cli, commands, w.outputs(server, "command ls -o json"))
		}
	}
}

// cronBackup creates and checks a backup as a nightly job does.
func (w *world) cronBackup(cli, file string, needsNewer bool) {
	out, err := w.fleetAs("cron", cli, "backup", "create", file, "--recipient", w.recipient, "--with-keys", "--data-dir", w.hosts[0].data(), "-o", "json")
	check(w.t, err)
	var info backups.Info
	check(w.t, json.Unmarshal(out, &info))
	if !info.KnownKey || info.Hosts != len(w.hosts) || info.Targets != 1 || info.Commands == 0 || info.NeedsNewerRelease != needsNewer {
		w.t.Errorf("backup create of %s printed %s", cli, out)
	}
	_, err = w.fleet(cli, "backup", "inspect", file, "--identity", w.path("backup.key"))
	if needsNewer {
		w.wantError("backup inspect", err, "upgrade fleet on this machine")
	} else {
		check(w.t, err)
	}
}
