package document

import (
	"fmt"
	"slices"
	"testing"

	"fleet/node/lib/testcheck"
)

func TestSoftwarePackageConflicts(t *testing.T) {
	claimsOf := func(inputs string) []Claim {
		d, err := Parse(fmt.Appendf(nil, "schemaVersion: '2.2'\nmainSteps: [{name: a, action: 'aws:configurePackage', inputs: {%s}}]", inputs))
		testcheck.NoError(t, err)
		return Inspect(d, nil).Claims
	}
	first := claimsOf("action: Install, name: shop, version: '1'")

	for inputs, want := range map[string]bool{
		"action: Install, name: shop, version: '2'":                                  true,
		"action: Install, name: shop":                                                true,
		"action: Uninstall, name: shop":                                              true,
		"action: Install, name: shop, version: '1', additionalArguments: {SSM_A: b}": true,
		"action: Install, name: shop, version: '1', additionalArguments: '{}'":       false,
		"action: Install, name: other, version: '2'":                                 false,
	} {
		second := claimsOf(inputs)
		if got := len(second) == 1 && slices.ContainsFunc(first, second[0].Conflicts); got != want {
			t.Errorf("%s: conflict is %t, want %t", inputs, got, want)
		}
	}
}
