package targets

import (
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func TestLabelMistakes(t *testing.T) {
	known := labelValuesOf([]fleet.NodeView{
		{Labels: map[string]string{"role": "web", "env": "prod", "rack": "b12", "dn": "ou=a"}},
		{Labels: map[string]string{"role": "db", "env": "staging", "dn": "env=x"}},
	})
	for want, selectors := range map[string][]string{
		"error": {
			"role=web,env=staging", "role=web, env!=prod", "role=web,evn=staging", "role!=db,env=staging", "role=web,!rack",
			"dn=ou=a,role=web", "env!=Prod", "env!=prdo", "evn!=prod", "env!==prod", "env!=prod*", "env!=staging, prod",
			"env!=prod role=web", "env!=prd", "env!=production",
		},
		"note": {"role=db,wbe", "role=web,rack", "env!=", "env!=prod2", "rack!=b21", "role!=prod", "environment!=prod"},
		"":     {"role=web,db", "role=web,cache", "dn=ou=a,env=x", "dn=ou=a,ou=future", "env!=prod", "env!=prod,production"},
	} {
		for _, text := range selectors {
			with, without, err := ParseLabels([]string{text})
			testcheck.NoError(t, err)
			notes, err := known.check(with, without)
			if (err != nil) != (want == "error") || (len(notes) > 0) != (want == "note") {
				t.Errorf("%s: notes %q, error %v; want %q", text, notes, err, want)
			}
		}
	}
}
