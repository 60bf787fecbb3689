package gateway

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

func TestOnlyTheNextPageReusesASurvey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server, runs := new(Server), 0
		read := func(key, filter, token, next string) int {
			c := &call{server: server, key: &Key{ID: key}, op: &operation{Name: "List"}, fields: map[string]any{"Filter": filter, "NextToken": token}}
			n, err := survey(c, "count", func() (int, error) { runs++; return runs, nil })
			testcheck.NoError(t, err)
			c.passSurveys(next)
			return n
		}
		want := func(what string, got, want int) {
			t.Helper()
			if got != want {
				t.Errorf("%s has survey %d, want %d", what, got, want)
			}
		}
		want("the first page", read("a", "x", "", "2"), 1)
		want("another key", read("b", "x", "2", ""), 2)
		want("another filter", read("a", "y", "2", ""), 3)
		want("the second page", read("a", "x", "2", "3"), 1)
		want("a new listing", read("a", "x", "", "2"), 4)
		want("its second page", read("a", "x", "2", "3"), 4)
		time.Sleep(surveyLife - time.Second)
		want("its third page", read("a", "x", "3", "4"), 4)
		time.Sleep(2 * time.Second)
		want("a page after a minute", read("a", "x", "4", ""), 5)

		for i := range 2 * maxKeptSurveys {
			read("a", fmt.Sprint(i), "", "2")
		}
		want("the number of abandoned listings", len(server.surveys.kept), maxKeptSurveys)
		time.Sleep(surveyLife)
		synctest.Wait()
		want("that number after a minute", len(server.surveys.kept), 0)
	})
}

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
			testcheck.NoError(t, post(operation, encode(struct {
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
