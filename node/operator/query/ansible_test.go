package query

import (
	"maps"
	"strings"
	"testing"

	"fleet/node/fleet"
)

func TestAnsibleAddressesAreUnambiguous(t *testing.T) {
	_, byHost, warnings := Ansible([]fleet.NodeView{
		{InstanceId: "mi-1", Name: "web"},
		{InstanceId: "mi-2", Name: "web"},
		{InstanceId: "mi-3", Name: "db"},
		{InstanceId: "mi-4", Name: "DB"},
		{InstanceId: "mi-5", Name: "mi-1"},
		{InstanceId: "mi-6", Name: "mail"},
	}, "acme")

	got := map[string]any{}
	for name, variables := range byHost {
		got[name] = variables["ansible_host"]
	}
	want := map[string]any{
		"mi-1": "mi-1.acme", "mi-2": "mi-2.acme", "db": "mi-3.acme", "DB": "mi-4.acme", "mi-5": "mi-5.acme", "mail": "mail.acme",
	}
	if !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if len(warnings) != 1 || !strings.HasSuffix(warnings[0].Message, "listed by ID: mi-1,web") {
		t.Errorf("warnings: %v", warnings)
	}
}
