package recordings

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
)

func TestLostAccess(t *testing.T) {
	web := []fleet.HeldRole{{Name: "web", Rules: []fleet.AccessRule{{Operations: []string{policy.StartSession}, Labels: map[string]string{"role": "web"}}}}}
	need := policy.Request{Operation: policy.StartSession, Host: &policy.Host{}, Account: "root"}
	for want, c := range map[string]struct {
		o   *fleet.Operator
		err error
	}{
		"":            {o: &fleet.Operator{May: []string{"*"}}},
		"was revoked": {err: errors.New("was revoked")},
		"role web allows it only on hosts with role=web": {o: &fleet.Operator{Held: web}},
		"lease ci expired at 1970-01-01T00:00:00Z":       {o: &fleet.Operator{Name: "ci", Parent: "kim", Until: 1}},
		"the permissions of operator kim, who issued lease ci, expired at 1970-01-01T00:00:00Z": {
			o: &fleet.Operator{Name: "ci", Parent: "kim", Until: 1, EndsWithParent: true},
		},
	} {
		if got := lostAccess(c.o, c.err, need, time.Unix(1, 0)); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// With --data-dir /data, the directory /data/recordings can be the user's.
func TestSweepKeepsOtherFiles(t *testing.T) {
	k := storeIn(t.TempDir())
	testcheck.NoError(t, os.MkdirAll(k.dir(), 0o700))
	for _, name := range []string{"wedding.mp4", string(sessionID(1))} {
		path, old := filepath.Join(k.dir(), name), time.Now().Add(-2*Retention)
		testcheck.NoError(t, errors.Join(os.WriteFile(path, nil, 0o600), os.Chtimes(path, old, old)))
	}
	testcheck.NoError(t, k.sweep())
	if left := must(os.ReadDir(k.dir())); len(left) != 1 || left[0].Name() != "wedding.mp4" {
		t.Errorf("left: %v", left)
	}
}
