//go:build upgrade

package upgrade

import (
	"encoding/json"
	"os"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/operator/backups"
	"fleet/raftfsm/entry"
)

// TestReleasedBackups covers the oldest client that can back up newer fleets, and the latest ones.
func TestReleasedBackups(t *testing.T) {
	t.Parallel()
	backUpNewerFleets(t, "0.2.0", "0.4.0", "0.5.0", "this")
}

// TestOtherReleasedBackups covers the remaining clients. Each costs a build of its release.
func TestOtherReleasedBackups(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	backUpNewerFleets(t, "0.3.0")
}

// backUpNewerFleets has each client back up a fleet of this tree, and one of a future
// release with the next feature level. Every backup must restore whole.
func backUpNewerFleets(t *testing.T, clients ...string) {
	binaries := map[string]string{"previous": thisBinary(t), "this": thisBinary(t), "next": nextLevelBinary(t)}
	for _, cli := range clients {
		if cli != "this" {
			binaries[cli] = Binary(t, cli)
		}
	}
	w := newWorld(t, binaries)

	levels := map[string]uint32{"this": entry.MaxLevel, "next": entry.MaxLevel + 1}
	for release, pinned := range releases {
		levels[release] = pinned.level
	}

	w.populate()
	w.populateLevel5()
	w.populateLevel6()
	w.populateLevel7()
	w.sendPatchRun()
	w.mustFleet("this", "operator", "add", "cron", "--may", "CreateBackup", "--new", w.path("cron"))
	definitions := w.definitions("this")
	listings := slices.Concat(level6Listings, level7Listings)
	listed := w.outputs("this", listings...)

	h := w.hosts[0]
	for _, server := range []string{"this", "next"} {
		if server == "next" {
			h.stop()
			h.start(server)
			w.await("the next feature level", func() bool { return h.ready() && w.level() == levels[server] })
		}

		for _, cli := range clients {
			// Clients before 0.4.0 cannot tell that a backup holds more than they understand.
			detectsNewer := levels[cli] >= releases["0.4.0"].level
			fleetIsNewer := levels[cli] < levels[server]
			w.cronBackup(cli, w.path(cli+"-of-"+server), detectsNewer && fleetIsNewer)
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

			w.same("the backup of "+cli, definitions, w.definitions(server))
			w.same("the backup of "+cli, listed, w.outputs(server, listings...))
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

// TestBackupsOfEachRelease populates a fleet of each release, which backs itself up. This tree
// must show the same data after a direct upgrade, and after a restore on an empty machine.
func TestBackupsOfEachRelease(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	for release := range releases {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, map[string]string{"previous": Binary(t, release), "this": thisBinary(t)})
			lines := w.populateRelease(release)
			want, file, h := w.outputs("previous", lines...), w.path("old.backup"), w.hosts[0]
			w.mustFleet("previous", "backup", "create", file, "--recipient", w.recipient, "--with-keys", "--data-dir", h.data())
			for _, h := range w.hosts {
				h.stop()
			}
			for _, h := range w.hosts {
				h.start("this")
			}
			w.await("the feature level of this version", func() bool { return h.serves() && w.level() == entry.MaxLevel })
			w.same("after the upgrade", want, w.outputs("previous", lines...))
			for _, h := range w.hosts[:3] {
				h.stop()
			}
			check(t, os.RemoveAll(h.data()))
			w.mustFleet("this", "backup", "restore", file, "--identity", w.path("backup.key"), "--root-key", w.path("root.key"), "--data-dir", h.data(), "--yes")
			h.start("this")
			w.await(h.name+" to lead", h.ready)
			w.same("after the restore", want, w.outputs("previous", lines...))
			if out, err := w.fleetAs("runner", "this", "run", "h4", "--", "echo", "back"); string(out) != "back\n" {
				t.Errorf("an operator of the release ran a command on a surviving host, and got %q: %v", out, err)
			}
		})
	}
}

// populateRelease stores what a release supports, and returns the command lines that print it.
func (w *world) populateRelease(release string) []string {
	lines := []string{
		"node ls -o name", "node ls --label role=web -o name", "operator ls -o json", "target ls -o json", "backup schedule ls -o name",
		"command ls -o name", "activation ls -o name",
	}

	level := releases[release].level
	if level < 4 {
		w.populateLevel3()
	} else {
		w.populate()
		lines = append(lines, "document show old", "param get /web/password", "param grant ls -o json")
	}
	if level >= 5 {
		w.populateLevel5()
		lines = append(lines, "role ls -o json", "lease ls -o json", "window history nightly -o json", "freeze ls -o json", "state ls -o name",
			"runbook history nap -o json", "notify ls -o name", "session recording ls -o json")
	}
	if level >= 6 {
		w.populateLevel6()
		lines = append(lines, level6Listings...)
	}
	if level >= 7 {
		w.populateLevel7()
		lines = append(lines, level7Listings...)
	}

	w.mustFleet("previous", "target", "put", "pair", "--node", "h1", "--node", "h4")
	w.mustFleet("previous", "activation", "create", "--token-file", w.path("unused.token"))
	return lines
}
