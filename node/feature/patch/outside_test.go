package patch

import (
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/patchspec"
)

// Other tools change packages before and after a patch run. The history has their changes once, and
// does not attribute the run's own to them.
func TestChangesByOtherToolsAreRecorded(t *testing.T) {
	testcheck.Long(t)
	t.Parallel()
	h := newAptHost(t, "app 1", "old 1")
	h.security("app 2", "app 3", "new 1")
	h.scan("")

	h.sh("apt-get -y install app=2")
	h.run(Order{Operation: patchspec.Install}, "")
	h.sh("apt-get -y install new old-")
	h.run(Order{Operation: patchspec.Scan, Preview: true}, "")
	h.scan("")
	h.scan("")

	saved, err := Load(h.Path("/state"))
	testcheck.NoError(t, err)
	var got []string
	for _, c := range saved.Outside {
		got = append(got, patchspec.Step{Action: c.Action, Name: c.Name, From: c.From, To: c.To}.String())
	}
	same(t, "changes by other tools", strings.Join(got, ", "), "upgrade app.all 1 -> 2, install new.all 1, remove old.all 1")
	same(t, "changes by patching", len(saved.Changes), 1)
}
