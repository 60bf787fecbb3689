package targets

import (
	"slices"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestLabelMistakes(t *testing.T) {
	known := labelValuesOf([]fleet.NodeView{
		{Labels: map[string]string{"role": "web", "env": "prod", "rack": "b12", "dn": "ou=a"}},
		{Labels: map[string]string{"role": "db", "env": "staging", "dn": "env=x"}},
	})
	for wantRefusal, selectors := range map[bool][]string{
		true: {
			"role=web,env=staging", "role=web, env!=prod", "role=web,evn=staging", "role!=db,env=staging", "role=web,!rack",
			"dn=ou=a,role=web", "env!=Prod", "env!=prdo", "evn!=prod", "env!==prod", "env!=prod*", "env!=staging, prod",
			"env!=prod role=web", "env!=prd", "env!=production", "env!=", "env!=prod2", "rack!=b21", "role!=prod",
			"environment!=prod", "env!=prod,production", "env?!=prod*", "role?!=db,env=staging",
		},
		false: {
			"role=web,db", "role=web,cache", "role=db,wbe", "dn=ou=a,env=x", "dn=ou=a,ou=future",
			"env!=prod", "env!=prod,staging", "env?!=prod,production", "maintenance?!=true",
		},
	} {
		for _, text := range selectors {
			selector, err := parseLabel(text)
			testcheck.NoError(t, err)
			if err := known.check(selector); (err != nil) != wantRefusal {
				t.Errorf("%s: got error %v, want a refusal: %t", text, err, wantRefusal)
			}
		}
	}

	notes := known.mistypedValues(fleet.LabelFilter{Key: "role", Values: []string{"db", "wbe", "cache"}})
	if want := []string{"no host has role=wbe; did you mean role=web?"}; !slices.Equal(notes, want) {
		t.Errorf("got notes %q, want %q", notes, want)
	}
}
