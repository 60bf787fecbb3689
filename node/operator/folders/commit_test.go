package folders

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
)

func valueItem(name, value string) *folder.Item {
	attributes := map[string]string{definition.ParameterType: definition.TypeString}
	return &folder.Item{Type: definition.Parameter, Name: name, Content: []byte(value), Attributes: attributes}
}

func windowItem(name, duration string) *folder.Item {
	return &folder.Item{Type: fleet.WindowType, Name: name, Content: []byte("Schedule: rate(30 days)\nDuration: " + duration)}
}

func roleItem(name string) *folder.Item {
	return &folder.Item{Type: fleet.RoleType, Name: name, Content: []byte("Rules: [{Operations: [SendCommand]}]")}
}

// A committer applies folders with pruning, through a voter that is not the leader.
type committer struct {
	t        *testing.T
	api      *client.Client
	warnings []fleet.Warning
}

func newCommitter(t *testing.T) *committer {
	t.Helper()
	options := devfleet.Options{Dir: filepath.Join(t.TempDir(), "f"), Nodes: 3, Quorum: 3, Logger: slog.New(slog.DiscardHandler)}
	f, err := devfleet.Start(t.Context(), options)
	testcheck.NoError(t, err)
	t.Cleanup(func() { testcheck.NoError(t, f.Stop(context.Background())) })

	cred := f.Credential()
	api, err := client.Open(t.Context(), cred, client.Options{Addresses: cred.Addresses[2:]})
	testcheck.NoError(t, err)
	t.Cleanup(api.Close)
	return &committer{t: t, api: api}
}

func (c *committer) plan(items ...*folder.Item) *Plan {
	c.t.Helper()
	const withContents = false
	plan, err := Compare(c.t.Context(), c.api, "", items, Scope{on: true}, withContents)
	testcheck.NoError(c.t, err)
	return plan
}

func (c *committer) commit(plan *Plan) error {
	return plan.Commit(c.t.Context(), c.api, func(w []fleet.Warning) { c.warnings = append(c.warnings, w...) })
}

func TestCommit(t *testing.T) {
	c := newCommitter(t)
	base := []*folder.Item{valueItem("/a", "1"), windowItem("night", "1h")}
	mine := []*folder.Item{valueItem("/a", "2"), windowItem("night", "1h")}
	rivals := map[string][]*folder.Item{
		"edits the same file": {valueItem("/a", "3"), windowItem("night", "1h")},
		"edits another file":  {valueItem("/a", "1"), windowItem("night", "2h")},
		"adds work":           {valueItem("/a", "1"), windowItem("night", "1h"), windowItem("noon", "1h")},
	}
	for what, rival := range rivals {
		testcheck.NoError(t, c.commit(c.plan(base...)))
		late := c.plan(mine...)
		testcheck.NoError(t, c.commit(c.plan(rival...)))

		if err := c.commit(late); !errors.Is(err, ErrOutdated) {
			t.Errorf("a rival %s: got %v, want ErrOutdated", what, err)
		}
		if differences := c.plan(rival...).Changes; len(differences) > 0 {
			t.Errorf("a rival %s: the fleet differs from its folder: %v", what, differences)
		}
	}

	// One change can rename a role, and be larger than a log entry or any other request.
	testcheck.NoError(t, c.commit(c.plan(roleItem("old"))))
	large := []*folder.Item{roleItem("new")}
	for i := range 300 {
		large = append(large, valueItem(fmt.Sprint("/large/", i), fmt.Sprint(i, strings.Repeat("x", 4000))))
	}
	testcheck.NoError(t, c.commit(c.plan(large...)))
	if left := len(c.plan(large...).Changes); left > 0 || len(c.warnings) > 0 {
		t.Errorf("a large change left %d differences, with the warnings %v", left, c.warnings)
	}

	// Beyond the limits, it is stored in steps.
	var roles []*folder.Item
	for i := range 100 {
		roles = append(roles, roleItem(fmt.Sprint("team", i)))
	}
	testcheck.NoError(t, c.commit(c.plan(roles...)))
	if left := len(c.plan(roles...).Changes); left > 0 || len(c.warnings) != 1 {
		t.Errorf("too large a change left %d differences, with the warnings %v", left, c.warnings)
	}
}
