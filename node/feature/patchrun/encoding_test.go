package patchrun

import (
	"slices"
	"testing"

	"fleet/node/command/engine"
	"fleet/node/fleet"
	"fleet/node/protocol/patchwire"
)

// The texts are those in the stored commands of release 0.4.0.
func TestEncodingIsFrozen(t *testing.T) {
	for text, position := range map[string]patchwire.Position{
		"reworded":                                  {},
		"reworded (run 1)":                          {Run: "1"},
		"install missing patches: canaries":         {Canaries: true},
		"install missing patches: canaries (run 1)": {Run: "1", Canaries: true},
	} {
		if got := patchwire.PositionOf(&fleet.Command{Comment: text}); got != position {
			t.Errorf("%q is decoded as %+v, want %+v", text, got, position)
		}
	}

	stored := installation("id", 10, "", "later-hosts a b", "offline-hosts ")
	if got := patchwire.OthersOf(stored, engine.Parameter); !slices.Equal(got.Later, []fleet.NodeID{"a", "b"}) || got.Offline != nil {
		t.Errorf("the other hosts are decoded as %+v, want a and b as later hosts", got)
	}

	remark := fleet.PatchRemark{Canary: true, Rebooted: true, Unmatched: []string{"a", "b"}, Left: "any text"}
	if want := "canary; rebooted; nothing matches a,b; not fully patched: any text"; remark.String() != want {
		t.Errorf("a remark is encoded as %q, want %q", remark, want)
	}
}

func TestFieldOverridesText(t *testing.T) {
	c := installation("id", 10, "install missing patches: canaries (run text)", "later-hosts a", "offline-hosts b")
	c.PatchRun = &fleet.PatchRunPart{Run: "typed", Later: []fleet.NodeID{"c"}}

	if got, want := patchwire.PositionOf(c), (patchwire.Position{Run: "typed"}); got != want {
		t.Errorf("got the position %+v, want %+v", got, want)
	}
	if got := patchwire.OthersOf(c, engine.Parameter); !slices.Equal(got.Later, c.PatchRun.Later) || got.Offline != nil {
		t.Errorf("got the hosts %+v, want only c", got)
	}
}
