package enrollment

import (
	"os"
	"testing"
	"time"

	"fleet/node/lib/testcheck"
)

// Whatever the record contains, the host starts, and afterwards belongs to this machine.
func FuzzMachine(f *testing.F) {
	for _, seed := range []string{"", "{", `{"version":2}`, `{"version":1,"system":"a","hardware":"b","address":"10.0.0.1:7790"}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, record []byte) {
		d, now := &Dir{path: t.TempDir()}, time.Now()
		testcheck.NoError(t, os.WriteFile(d.File(MachineFile), record, 0o600))
		before := d.Machine()
		after, err := d.NoteMachine("10.0.0.2:7790", now)
		if err != nil || after != d.Machine() || after.Elsewhere() {
			t.Fatalf("%+v, %v", after, err)
		}
		if before.Elsewhere() && (after.Original != before.Address || !after.Provisional(now) || after.Provisional(now.Add(ProvisionalTime))) {
			t.Errorf("%+v became %+v", before, after)
		}
	})
}
