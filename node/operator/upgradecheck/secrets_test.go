package upgradecheck

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/windows"
	"fleet/node/sim"
	"fleet/node/spec/definition"
	"fleet/raftfsm/entry"
)

func TestStoredPlaintextSecrets(t *testing.T) {
	withFleetToUpgrade(t, func(f *sim.Fleet, admin *client.Client) {
		t, ctx := f.T, f.T.Context()
		f.Define(definition.Parameter,
			definitions.NewVersion("/mail/password", []byte("hunter22"), nil),
			definitions.NewVersion("/mail/port", []byte("25"), nil))

		variables := map[string][]string{"environment": {"MODE=fast", "DB_PASSWORD=hunter22"}}
		hosts := []fleet.WindowTarget{{All: true}}
		task := fleet.WindowTask{Name: "dump", Script: "true", Parameters: variables}
		_, err := windows.Put(ctx, admin, "nightly", &fleet.Window{Duration: "1h", Targets: hosts, Tasks: []fleet.WindowTask{task}}, "", time.Now())
		testcheck.NoError(t, err)
		const paused = true
		_, err = associations.Put(ctx, admin, "sync", &fleet.Association{Script: "true", Parameters: variables, Targets: hosts, Schedule: "once"}, "", paused)
		testcheck.NoError(t, err)

		r := Run(ctx, admin, entry.MaxLevel)
		var names []string
		for _, unsafe := range r.Unsafe {
			names = append(names, unsafe.Name)
		}
		if got, want := strings.Join(names, " "), "/mail/password nightly sync"; got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		if strings.Contains(fmt.Sprint(r), "hunter22") {
			t.Errorf("the report has the secret: %+v", r)
		}
	})
}
