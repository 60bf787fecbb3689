package folders

import (
	"context"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/api/client"
	"fleet/node/devfleet"
	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/operator/definitions"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

func TestApplyAfterTheLastRun(t *testing.T) {
	ctx := t.Context()
	f, err := devfleet.Start(ctx, devfleet.Options{Dir: filepath.Join(t.TempDir(), "f"), Nodes: 1, Quorum: 1, Logger: slog.New(slog.DiscardHandler)})
	testcheck.NoError(t, err)
	t.Cleanup(func() { _ = f.Stop(context.Background()) })
	api, err := client.Open(ctx, f.Credential(), client.Options{})
	testcheck.NoError(t, err)
	t.Cleanup(api.Close)

	const stored = `{"Schedule":"at(2020-06-01T02:00:00)","Duration":"1h"}`
	since := map[string]string{window.SinceAttribute: "2020-01-01T00:00:00Z"}
	_, err = api.Define(ctx, fleet.WindowType, []client.Change{definitions.NewVersion("once", []byte(stored), since)})
	testcheck.NoError(t, err)
	_, err = api.Define(ctx, fleet.WindowType, []client.Change{definitions.NewVersion("often", []byte(`{"Schedule":"rate(30 days)","Duration":"1h"}`), since)})
	if err == nil || !strings.Contains(err.Error(), "clock") {
		t.Errorf("a repeating schedule that was backdated: %v", err)
	}
	apply := func(text string) (changes int, err error) {
		plan, err := Compare(ctx, api, "", []*folder.Item{{Type: fleet.WindowType, Name: "once", Content: []byte(text)}}, Scope{}, false)
		if err != nil {
			return 0, err
		}
		return len(plan.Changes), plan.Apply(ctx, api)
	}
	if n, err := apply(stored); n != 0 || err != nil {
		t.Errorf("the same window: %d changes, %v", n, err)
	}
	if n, err := apply(strings.Replace(stored, "1h", "2h", 1)); n != 1 || err != nil {
		t.Errorf("another duration: %d changes, %v", n, err)
	}
	if _, err := apply(strings.Replace(stored, "06-01", "07-01", 1)); err == nil || !strings.Contains(err.Error(), "Schedule") {
		t.Errorf("another time in the past: got %v, want an error about Schedule", err)
	}
}
