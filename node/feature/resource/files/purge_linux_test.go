package files

import (
	"slices"
	"testing"

	"fleet/node/document"
)

// A document purges /etc/cron.d. The file of its own cron job stays, but not a path that another step
// only mentions.
func TestPurgeSparesCronJobs(t *testing.T) {
	p := new(purger)

	p.spareStep(&document.Step{Action: document.ActionCron, Inputs: map[string]any{"name": "backup"}})
	p.spareStep(&document.Step{Action: "aws:runShellScript", Inputs: map[string]any{"path": "/etc/cron.d/old"}})

	if want := []string{"/etc/cron.d/fleet-backup"}; !slices.Equal(p.others, want) {
		t.Errorf("spared %q, want %q", p.others, want)
	}
}
