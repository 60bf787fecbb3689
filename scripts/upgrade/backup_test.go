//go:build upgrade

package upgrade

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// TestBackupsOfEachRelease populates a fleet of each release, which backs itself up. This tree
// must show the same data after it starts in the stopped directories, and after a restore on an
// empty machine.
func TestBackupsOfEachRelease(t *testing.T) {
	testcheck.Longest(t)
	t.Parallel()
	for release, pinned := range releases {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, map[string]string{"previous": releaseBinary(t, release), "this": thisBinary(t)})
			h, file := w.hosts[0], w.path("old.backup")
			w.populate(pinned.level)
			w.populateDeniedLater(pinned.level)
			lines := listingsOf(pinned.level)
			want := w.outputs("previous", lines...)
			w.mustFleet("previous", "backup", "create", file, "--recipient", w.recipient, "--with-keys", "--data-dir", h.data())

			w.stopAll()
			for _, h := range w.hosts {
				h.start("this")
			}
			w.await("the feature level of this version", func() bool { return h.serves() && w.level() == entry.MaxLevel })
			w.stillHas("after the upgrade", want, w.outputs("this", lines...))

			for _, h := range w.hosts[:3] {
				h.stop()
			}
			check(t, os.RemoveAll(h.data()))
			w.mustFleet("this", "backup", "restore", file, "--identity", w.path("backup.key"), "--root-key", w.path("root.key"), "--data-dir", h.data(), "--yes")
			h.start("this")
			w.await("the restored fleet to rise to this version's feature level", func() bool { return h.serves() && w.level() == entry.MaxLevel })
			w.stillHas("after the restore", want, w.outputs("this", lines...))

			if out, err := w.fleetAs("runner", "this", "run", "h4", "--", "echo", "back"); string(out) != "back\n" {
				t.Errorf("an operator of the release ran a command on a surviving host, and got %q: %v", out, err)
			}
		})
	}
}

// listingsOf returns the command lines that print the data of a fleet that was populated at a feature level.
func listingsOf(level uint32) []string {
	added := map[uint32][]string{
		3: {
			"node ls -o name", "node ls --label role=web -o name", "operator ls -o json", "target ls -o json",
			"backup schedule ls -o name", "command ls -o name", "activation ls -o name",
		},
		4: {"document show old", "param get /web/password", "param grant ls -o json"},
		5: level5Listings,
		6: level6Listings,
		7: level7Listings,
		8: level8Listings,
	}

	var lines []string
	for l := range level + 1 {
		lines = slices.Concat(lines, added[l])
	}
	return lines
}

// stillHas compares the outputs of an earlier release's client with those of this tree's. JSON
// may have gained fields. Names and stored content must be equal.
func (w *world) stillHas(what string, before, after map[string]string) {
	w.t.Helper()
	for line, text := range before {
		var want, got any = text, after[line]
		if strings.HasSuffix(line, "-o json") {
			check(w.t, json.Unmarshal([]byte(text), &want))
			check(w.t, json.Unmarshal([]byte(after[line]), &got))
		}
		for _, difference := range lostValues("", want, got) {
			w.t.Errorf("%s: fleet %s: %s", what, line, difference)
		}
	}
}

// lostValues describes the values of the decoded JSON want that got lacks, or has changed.
func lostValues(path string, want, got any) (lost []string) {
	switch want := want.(type) {
	case map[string]any:
		fields, _ := got.(map[string]any)
		for name, value := range want {
			lost = append(lost, lostValues(path+"."+name, value, fields[name])...)
		}

	case []any:
		items, _ := got.([]any)
		if len(items) != len(want) {
			return []string{fmt.Sprintf("%s: got %d items, want %d", path, len(items), len(want))}
		}
		for i, value := range want {
			lost = append(lost, lostValues(fmt.Sprintf("%s[%d]", path, i), value, items[i])...)
		}

	default:
		if got != want {
			return []string{fmt.Sprintf("%s: got %#v, want %#v", path, got, want)}
		}
	}
	return lost
}
