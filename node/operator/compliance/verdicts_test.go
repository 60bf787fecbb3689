package compliance

import (
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/operator/patching"
)

// Two hosts are named web, and the voter could not tell them apart. A row of a rule never disappears,
// even if it does not identify one host.
func TestEveryViolationIsReported(t *testing.T) {
	tests := []struct {
		name string
		row  foundHost
		want []string // the non-compliant hosts, as ID/NAME
	}{
		{"an ID", foundHost{id: "b", name: "web"}, []string{"b/web"}},
		{"a shared name", foundHost{name: "web"}, []string{"a/web", "b/web"}},
		{"a removed host", foundHost{id: "c", name: "web"}, []string{"c/web"}},
		{"an unknown name", foundHost{name: "db"}, []string{"/db"}},
	}
	for _, tt := range tests {
		f := &findings{rows: map[foundHost][]map[string]any{tt.row: {{"port": 23}}}}
		f.Nodes = []fleet.QueriedNode{{InstanceId: "a", Name: "web"}, {InstanceId: "b", Name: "web"}}
		hosts, named := f.initialVerdicts()

		others := f.markViolations(named)

		var got []string
		for _, h := range slices.Concat(hosts, others) {
			if h.Status == patching.NonCompliant {
				got = append(got, string(h.ID)+"/"+h.Name)
			}
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("a row with %s: %q are not compliant, want %q", tt.name, got, tt.want)
		}
	}
}
