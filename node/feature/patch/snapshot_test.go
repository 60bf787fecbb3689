package patch

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/patchspec"
)

var snapshotContent = `{"Manifest":"` + fleet.Sum(nil).String() + `","Created":"2026-12-01T09:00:00Z","MaxAgeDays":10,"Skip":["epel"]}`

func snapshotFrom(content string) *Snapshot {
	return snapshotOf(&rpc.SnapshotResponse{Content: []byte(content), Sets: []rpc.StoredSet{{Name: "dec", Manifest: fleet.Sum(nil)}}})
}

func TestSnapshotAgeLimit(t *testing.T) {
	limit := time.Date(2026, 12, 11, 9, 0, 0, 0, time.UTC)
	saved := &Saved{Last: &patchspec.Report{Product: "Debian12", Format: 99, Snapshot: &snapshotFrom(snapshotContent).SnapshotUsed}}
	if why := saved.Last.Snapshot.Expired(limit); why != "" {
		t.Errorf("at the limit: %s", why)
	}
	if why := new(packageWatch).staleReason(t.Context(), saved, "", limit.Add(time.Second)); !strings.Contains(why, "snapshot dec passed its age limit on 2026-12-11") {
		t.Errorf("after the limit: %q", why)
	}
}

// A host must not fall back to its repositories if it cannot read its snapshot. A step saves its
// snapshot as JSON, to continue with it after a reboot.
func FuzzSnapshotOf(f *testing.F) {
	f.Add(snapshotContent)
	f.Add(strings.Replace(snapshotContent, "Skip", "Later", 1))
	f.Fuzz(func(t *testing.T, content string) {
		s := snapshotFrom(content)
		if s == nil || s.Problem == "" && (s.Expired(s.Created) != "" || s.Expired(s.Created.AddDate(11, 0, 0)) == "") {
			t.Fatalf("got %+v", s)
		}
		var again Snapshot
		if b, err := json.Marshal(s); err == nil && (json.Unmarshal(b, &again) != nil || !again.Expires.Equal(s.Expires) || !reflect.DeepEqual(again.Sets, s.Sets)) {
			t.Errorf("%+v became %+v", s, again)
		}
	})
}
