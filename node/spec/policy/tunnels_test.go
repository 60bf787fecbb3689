package policy

import (
	"slices"
	"testing"
)

// Two rules allow one destination each, one of them only on web hosts. A session may combine them, but
// one allowed destination does not admit another, or a shell.
func TestEveryTunnelNeedsARule(t *testing.T) {
	p := permissions(t, `{"Operations":["StartSession"],"Tunnels":["db:5432"]},
		{"Operations":["StartSession"],"Tunnels":["cache:6379"],"Labels":{"role":"web"}}`)

	tests := []struct {
		labels  string
		tunnels []string
		want    bool
	}{
		{"role=web", []string{"db:5432"}, true},
		{"role=web", []string{"db:5432", "cache:6379"}, true},
		{"role=db", []string{"db:5432", "cache:6379"}, false},
		{"role=web", []string{"db:22", "db:5432"}, false},
		{"role=web", []string{"db:5432", "db:22"}, false},
		{"role=web", nil, false}, // a shell
	}
	for _, tt := range tests {
		r := Request{Operation: StartSession, Host: host(tt.labels), Account: "root", Tunnels: tt.tunnels}

		got := []bool{p.Decide(r).Allowed, p.Allows(r), p.Hosts(r)(*r.Host)}

		if slices.Contains(got, !tt.want) {
			t.Errorf("%q on a host with %s: Decide, Allows and Hosts say %v, want %t", tt.tunnels, tt.labels, got, tt.want)
		}
	}
}
