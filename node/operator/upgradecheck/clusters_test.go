package upgradecheck

import (
	"testing"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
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

func TestStoredWindowWithoutTurns(t *testing.T) {
	withFleetToUpgrade(t, func(f *sim.Fleet, admin *client.Client) {
		t, ctx := f.T, f.T.Context()
		content := []byte(`{"Duration":"1h","Targets":[{"All":true}],"Tasks":[{"Name":"restart","Script":"systemctl restart db"}]}`)
		asReleased := []client.Change{definitions.NewVersion("restart", content, nil)}
		_, err := definitions.Put(ctx, admin, fleet.WindowType, asReleased, nil)
		testcheck.NoError(t, err)
		if got := Run(ctx, admin, entry.MaxLevel).Unsafe; len(got) > 0 {
			t.Errorf("without a cluster, got %+v", got)
		}

		f.CallWith(admin, "AddTagsToResource", ssm.AddTagsToResourceRequest{
			ResourceType: ssm.ResourceManagedInstance, ResourceId: string(f.ID("n1")), Tags: []ssm.Tag{{Key: fleet.ClusterLabel, Value: "db"}},
		}, nil)
		if got := Run(ctx, admin, entry.MaxLevel).Unsafe; len(got) != 1 || got[0].Name != "restart" {
			t.Errorf("with a cluster, got %+v, want the window", got)
		}
	})
}
