package upgradecheck

import (
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/sim"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

func TestClusterWithAnOfflineMember(t *testing.T) {
	sim.Run(t, 1, 1, sim.Options{Levels: map[string]uint32{"n1": entry.MaxLevel - 1}}, func(f *sim.Fleet) {
		admin := f.Client()
		defer admin.Close()
		label := func(host, key, value string) {
			f.CallWith(admin, "AddTagsToResource", ssm.AddTagsToResourceRequest{
				ResourceType: ssm.ResourceManagedInstance, ResourceId: string(f.ID(host)), Tags: []ssm.Tag{{Key: key, Value: value}},
			}, nil)
		}
		wantChanges := func(when string, want int) {
			if got := Run(f.T.Context(), admin, entry.MaxLevel).Changes; len(got) != want {
				f.T.Errorf("%s: got %+v, want %d", when, got, want)
			}
		}

		label("n1", fleet.ClusterLabel, "db")
		label("n2", fleet.ClusterLabel, "db")
		wantChanges("while all are online", 0)

		f.Crash("n2")
		time.Sleep(10 * time.Minute)
		wantChanges("with a member offline", 1)

		label("n1", fleet.MaxDownLabel, "2")
		wantChanges("with a limit", 0)
	})
}
