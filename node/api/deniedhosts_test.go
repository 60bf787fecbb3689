package api

import (
	"slices"
	"testing"

	"fleet/node/fleet"
)

func TestDenialsNameTheirHosts(t *testing.T) {
	w, notes := notedTeams(t)
	w.putRole("nothing", fleet.AccessRule{Operations: []string{"GetSecrets"}, Paths: []string{"/none"}})
	nobody := w.addOperator("nobody", "nothing")
	name := w.store.Node(nodeID(hushDB)).Name

	for _, c := range []struct {
		operation string
		request   object
		host      int
	}{
		{"DescribeNodes", object{"Nodes": []string{name}}, hushDB},
		{"SendCommand", object{"Targets": []fleet.Target{{Key: "tag:role", Values: []string{"hush-db"}}}}, hushDB},
		{"SendCommand", object{"Targets": []fleet.Target{{Key: "InstanceIds", Values: []string{host(web2)}}}}, web2},
		{"CancelCommand", object{"CommandId": uuid(hushDocument)}, web2},
		{"ReplaySession", object{"CommandId": uuid(webSession)}, web1},
	} {
		nobody.probe(c.operation, c.request)
		a := notes.one(t, c.operation)
		if a.Kind != fleet.AuditDenial || !slices.ContainsFunc(a.Hosts, func(h fleet.AuditHost) bool { return h.ID == nodeID(c.host) }) {
			t.Errorf("%s %v: got %+v, want a denial on %s", c.operation, c.request, a, host(c.host))
		}
	}
}
