package patchreport

import (
	"strings"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/spec/patchspec"
)

// The page has the summary and the trend before the runs, and a host's text stays text in them.
func TestPageOpensWithSummary(t *testing.T) {
	present := patching.NewSet([]fleet.NodeView{{InstanceId: "a", Name: "web1"}, {InstanceId: "b", Name: "web2"}}, time.Now())
	present.Hosts["a"].Report = &patchspec.Report{Product: "Debian12"}
	present.Hosts["b"].Report = &patchspec.Report{Product: "Debian12", Stopped: []string{"<shop>"}}
	r := Report{
		Runs:     []Run{newRun(fleet.PatchRun{RunId: "12345678-9"}, nil, present)},
		overview: new(present.Overview()),
		trend:    []trendPoint{{label: "2027-01-03", notPatched: 2}, {label: "now", patched: 1, notPatched: 1}},
	}

	rest := r.HTML()
	for _, want := range []string{"1 of 2 hosts is patched", "web2", "service down", "&lt;shop&gt;", "Trend", "2027-01-03", "now", "Patch run 12345678"} {
		var found bool
		if _, rest, found = strings.Cut(rest, want); !found {
			t.Fatalf("%q is missing or out of order in:\n%s", want, r.HTML())
		}
	}
}
