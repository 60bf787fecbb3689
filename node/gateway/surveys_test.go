package gateway

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/gateway/shapes"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

func TestPagesSkipHostsThatWereRemovedSinceTheSurvey(t *testing.T) {
	testcheck.Long(t)
	f, err := devfleet.Start(t.Context(), devfleet.Options{Dir: t.TempDir(), Nodes: 12, Quorum: 1, Logger: slog.New(slog.DiscardHandler)})
	testcheck.NoError(t, err)
	t.Cleanup(func() { f.Stop(context.Background()) })
	connect := func(ctx context.Context) (*client.Client, error) {
		return client.Open(ctx, f.Credential(), client.Options{Addresses: []string{f.Leader().Address()}, KeepTrust: func(fleet.PublicKey, *identity.Trust) {}})
	}
	api, err := connect(t.Context())
	testcheck.NoError(t, err)
	defer api.Close()
	var ids []string
	for _, n := range f.Nodes() {
		ids = append(ids, string(n.ID()))
	}
	slices.Sort(ids)
	post := startGateway(t, connect)
	for _, operation := range []string{"GetInventory", "ListResourceComplianceSummaries"} {
		var listed []string
		for token, pages := "", 0; pages == 0 || token != ""; pages++ {
			if pages == 2 { // remove more hosts than a page reads
				kept := slices.Clone(ids[:2])
				for i, id := range ids[2:] {
					if i >= 4 || id == string(f.AwaitLeader(t.Context()).ID()) {
						kept = append(kept, id)
					} else {
						testcheck.NoError(t, ops.DeregisterManagedInstance.Call(t.Context(), api, ssm.DeregisterManagedInstanceRequest{InstanceId: id}, nil))
					}
				}
				ids = kept
			}
			var page struct {
				Entities, ResourceComplianceSummaryItems []struct{ Id, ResourceId string }
				NextToken                                string
			}
			testcheck.NoError(t, post(operation, shapes.Encode(struct {
				MaxResults int
				NextToken  string `json:",omitempty"`
			}{1, token}), &page))
			for _, host := range append(page.Entities, page.ResourceComplianceSummaryItems...) {
				listed = append(listed, host.Id+host.ResourceId)
			}
			token = page.NextToken
		}
		if !slices.Equal(listed, ids) {
			t.Errorf("%s lists %v, want %v", operation, listed, ids)
		}
	}
}
