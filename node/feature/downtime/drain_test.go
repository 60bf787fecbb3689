package downtime

import (
	"context"
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/peer/rpc"
	"fleet/raftfsm/state"
)

// drainLeader has the association app. Host b reports the given state, and the others are idle.
type drainLeader struct {
	*leader
	b rpc.DrainStateResponse
}

func newDrainLeader() *drainLeader {
	l := newLeader(map[string]string{fleet.ClusterLabel: "app"})
	tx := l.store.Write()
	tx.PutDefinition(&fleet.Definition{Type: fleet.AssociationType, Name: "app", Versions: []fleet.DefinitionVersion{{N: 1}}})
	tx.Commit()
	return &drainLeader{leader: l}
}

func (l *drainLeader) Read(context.Context) (*state.Store, error) { return l.store, nil }

func (l *drainLeader) DrainState(ctx context.Context, id fleet.NodeID) (*rpc.DrainStateResponse, error) {
	if _, err := l.PatchState(ctx, id, nil); err != nil {
		return nil, err
	}
	if id != "b" {
		return new(rpc.DrainStateResponse), nil
	}
	return &rpc.DrainStateResponse{Changing: l.b.Changing, Failures: slices.Clone(l.b.Failures)}, nil
}

func wantDrainResponse(t *testing.T, g *Gate, id fleet.NodeID, want rpc.DrainBeginResponse) {
	t.Helper()
	got, err := g.beginDrain(t.Context(), identity.Peer{Node: id}, &rpc.DrainBeginRequest{Association: "app"})
	testcheck.NoError(t, err)
	if *got != want {
		t.Errorf("%s got %+v, want %+v", id, *got, want)
	}
}

// Host b has got its turn from an earlier leader.
func TestDrainHoldsTheCluster(t *testing.T) {
	failed := func(association string) rpc.DrainStateResponse {
		return rpc.DrainStateResponse{Failures: []rpc.DrainFailure{{Association: association, Reason: "dead", Drained: true}}}
	}
	for name, c := range map[string]struct {
		b      rpc.DrainStateResponse
		down   bool
		wait   string
		broken bool
		warns  bool
	}{
		"back in service":     {},
		"changing":            {b: rpc.DrainStateResponse{Changing: true}, wait: "b: it is being changed or rebooted"},
		"failed":              {b: failed("app"), wait: "b: still drained: association app has failed on it", broken: true, warns: true},
		"association removed": {b: failed("gone")},
		"down":                {down: true, wait: "b: it has not returned from a change or a reboot", broken: true},
	} {
		t.Run(name, func(t *testing.T) {
			l := newDrainLeader()
			wantDrainResponse(t, New(l), "b", rpc.DrainBeginResponse{})
			l.b = c.b
			if c.down {
				l.responses["b"] = nil
			}

			wantDrainResponse(t, New(l), "a", rpc.DrainBeginResponse{Wait: c.wait, Broken: c.broken})
			holds := c.wait != ""
			if held := New(l).Apart(t.Context(), l.store.Command("rest"))("c"); held != holds {
				t.Errorf("patching waits: %t", held)
			}
			New(l).updateDrainTurns(t.Context(), l.store.View)
			if kept := hasDrainTurn(l.store.View, "b"); kept != holds {
				t.Errorf("the condition is kept: %t", kept)
			}
			if warnings := New(l).FleetWarnings(); (len(warnings) > 0) != c.warns {
				t.Errorf("got the warnings %+v", warnings)
			}
		})
	}
}

// The restored state has no record of host b's turn.
func TestDrainOutlastsARestore(t *testing.T) {
	l := newDrainLeader()
	l.b.Failures = []rpc.DrainFailure{{Association: "app", Reason: "dead", Drained: true}}
	wantDrainResponse(t, New(l), "a", rpc.DrainBeginResponse{Wait: "b: still drained: association app has failed on it", Broken: true})
}

func TestDrainWaitsForPatching(t *testing.T) {
	l := newDrainLeader()
	g := New(l)
	g.Apart(t.Context(), l.store.Command("rest"))("b")
	wantDrainResponse(t, g, "a", rpc.DrainBeginResponse{Wait: "b: it is about to be patched or rebooted"})

	l.rows(fleet.Staged, fleet.InProgress, fleet.Staged)
	wantDrainResponse(t, New(l), "a", rpc.DrainBeginResponse{Wait: "b: command rest is patching it"})
}

// Host b gets its turn after the others have found the cluster idle.
func TestSimultaneousTurns(t *testing.T) {
	l := newDrainLeader()
	g := New(l)
	patching := g.newDecision(l.store.View, l.store.Command("rest"))
	l.b.Changing = true
	wantDrainResponse(t, g, "b", rpc.DrainBeginResponse{})

	if wait, err := g.giveDrainTurn(t.Context(), "a", g.drainTurns); wait == "" {
		t.Errorf("a second host may drain: %v", err)
	}
	if given := patching.giveTurn(target{"rest", "c"}); given {
		t.Error("a second host may be patched")
	}
}
