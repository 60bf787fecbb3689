package ssmparameters

import (
	"slices"
	"strings"
	"testing"

	"fleet/node/operator"
	"fleet/node/spec/parampolicy"
)

func FuzzParseParameterPolicies(f *testing.F) {
	f.Add(`[{"Type":"Expiration","Attributes":{"Timestamp":"2030-01-01T00:00:00Z"}},{},null,{"Type":"NoChangeNotification","Attributes":{"After":1,"Unit":"Days"}}]`)
	f.Add(`[{"Type":"ExpirationNotification","Attributes":{"Before":"1","Unit":[]}}]`)
	f.Fuzz(func(t *testing.T, text string) {
		all, err := parseParameterPolicies(text)
		if err != nil {
			return
		}
		texts := operator.Map(all, func(p parampolicy.Policy) string { return p.Text })
		if again, err := parseParameterPolicies("[" + strings.Join(texts, ",") + "]"); err != nil || !slices.Equal(again, all) {
			t.Errorf("the returned policies read as %v, %v", again, err)
		}
	})
}
