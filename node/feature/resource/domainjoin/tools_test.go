package domainjoin

import (
	"strings"
	"testing"
)

func FuzzParseRealms(f *testing.F) {
	f.Add("CORP.test\n  domain-name: corp.test\n  client-software: sssd\n  required-package: adcli\nother.test\n")
	f.Add("  client-software: sssd\n\n: \n")
	f.Add("corp.test\n  domain-name")
	f.Fuzz(func(t *testing.T, output string) {
		for _, r := range parseRealms(output) {
			if r.domain == "" || strings.Contains(r.domain+r.client+strings.Join(r.packages, ""), "\n") {
				t.Errorf("invalid realm %q", r)
			}
		}
	})
}
