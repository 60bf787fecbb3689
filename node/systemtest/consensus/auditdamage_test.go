package consensus

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/auditformat"
	"fleet/node/sim"
	"fleet/node/spec/warning"
	"fleet/raftfsm/entry"
)

// One of a voter's audit files is deleted, and then forged. A client that can reach another voter
// still lists every event. The voter warns, repairs the file, and remembers the damage.
func TestEventsFromADamagedVoter(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	sim.Run(t, 3, 0, sim.Options{}, func(f *sim.Fleet) {
		t := f.T
		awaitSameTrail(f, 1, "n1", "n2", "n3")

		// Write enough lines for two complete files.
		const total = 2100
		var entries []entry.Body
		for range total / 50 {
			e := &entry.Notes{Stamp: time.Now().UnixNano(), Voter: f.ID("n1"), Notes: make([]entry.Note, 50)}
			for i := range e.Notes {
				e.Notes[i].Activity = fleet.Activity{Kind: fleet.AuditRead, Action: "Test", Operator: "kim"}
			}
			entries = append(entries, e)
		}
		proposeAll(f, 1, entries)
		time.Sleep(2 * time.Minute)

		// list returns the number of kim's events, and of the lines that the given voters could not provide.
		list := func(voters ...string) (events int, missing uint64) {
			o := client.Options{Dial: f.OperatorHost.DialContext}
			for _, name := range voters {
				o.Addresses = append(o.Addresses, f.Address(name))
			}
			c, err := client.Open(t.Context(), f.Credential, o)
			testcheck.NoError(t, err)
			defer c.Close()
			testcheck.NoError(t, c.Events(t.Context(), fleet.ListEventsRequest{On: []string{"audit"}}, func(b *client.EventBatch) error {
				for _, e := range b.Events {
					if strings.Contains(fmt.Sprint(e.Detail), "kim") {
						events++
					}
				}
				missing += b.Missing
				return nil
			}))
			return events, missing
		}
		file := filepath.Join(f.DataDir("n1"), audit.Dir, "000000001025.jsonl")
		_, text, err := audit.Open(filepath.Dir(file)).File(1)
		testcheck.NoError(t, err)

		// One extra line counts as missing: the deleted file held the hash that verifies the last line
		// of the previous file.
		testcheck.NoError(t, os.Remove(file+".zst"))
		if _, missing := list("n1"); missing != auditformat.SegmentLines+1 {
			t.Errorf("n1 alone misses %d lines, want %d", missing, auditformat.SegmentLines+1)
		}
		if events, missing := list("n1", "n1", "n2"); events != total || missing != 0 {
			t.Errorf("with a deleted file: got %d events and %d missing lines, want %d and 0", events, missing, total)
		}

		testcheck.NoError(t, os.WriteFile(file, bytes.Replace(text, []byte("kim"), []byte("bob"), 1), 0o600))
		if events, missing := list("n1", "n2"); events != total || missing != 0 {
			t.Errorf("with an edited file: got %d events and %d missing lines, want %d and 0", events, missing, total)
		}

		f.Await(2*time.Minute, "the status warns", func() bool {
			time.Sleep(time.Second)
			return f.Warning(warning.AuditDamaged.Code) != ""
		})
		awaitSameTrail(f, 1, "n1", "n2", "n3")
		c := f.Client()
		defer c.Close()
		got, err := c.VerifyAudit(t.Context())
		testcheck.NoError(t, err)
		if p := got.Voters[0].Problems; len(p) != 2 || !strings.HasPrefix(p[0].Message, "edited: Seq 1025 ") {
			t.Errorf("after the repair, the verification found %+v; want 2 problems, the first an edit at Seq 1025", got.Voters[0])
		}
	})
}
