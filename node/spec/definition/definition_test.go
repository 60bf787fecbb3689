package definition

import (
	"testing"

	"fleet/node/fleet"
)

func TestCheck(t *testing.T) {
	const doc = `{"schemaVersion":"2.2","mainSteps":[{"action":"aws:runShellScript","name":"a","inputs":{"runCommand":["true"]}}]}`
	for _, c := range []struct {
		typ, name, content string
		attributes         map[string]string
		ok                 bool
	}{
		{"Document", "hello", doc, nil, true},
		{"Document", "he", doc, nil, false},
		{"Document", "a/hello", doc, nil, false},
		{"Document", "aws-RunShellScript", doc, nil, false},
		{"Document", "Fleet-Hello", doc, nil, false},
		{"Document", "hello", "{}", nil, false},
		{"ComplianceRule", "old-openssl", "-- title: x\n-- severity: High\nSELECT 1", nil, true},
		{"ComplianceRule", "old-openssl", "-- severity: urgent\nSELECT 1", nil, false},
		{"ComplianceRule", "old-openssl", "-- title: x", nil, false},
		{"ComplianceRule", "old/openssl", "SELECT 1", nil, false},
		{"Grant", "/app", `{"Readers":[{}]}`, nil, true},
		{"Grant", "url", `{"Readers":[{}]}`, nil, true},
		{"Grant", "app/url", `{"Readers":[{}]}`, nil, false},
		{"Parameter", "/app/url", "x", nil, true},
		{"Parameter", "url", "x", map[string]string{"Type": "StringList"}, true},
		{"Parameter", "app/url", "x", nil, false},
		{"Parameter", "/AWS/url", "x", nil, false},
		{"Parameter", "ssmurl", "x", nil, false},
		{"Parameter", "/1/2/3/4/5/6/7/8/9/10/11/12/13/14/15", "x", nil, true},
		{"Parameter", "/1/2/3/4/5/6/7/8/9/10/11/12/13/14/15/16", "x", nil, false},
		{"Parameter", "/a", "", nil, false},
		{"Parameter", "/a", "\xff", nil, false},
		{"Parameter", "/a", "x", map[string]string{"Type": "Number"}, false},
		{"Parameter", "/a", "x", map[string]string{"AllowedPattern": "^[0-9]$"}, false},
		{"Parameter", "/a", "x", map[string]string{"AllowedPattern": "("}, false},
	} {
		typ, err := ByName(c.typ)
		if err != nil {
			t.Fatal(err)
		}
		err = typ.Check(c.name, []byte(c.content), c.attributes)
		if (err == nil) != c.ok || err != nil && fleet.KindOf(err) != fleet.Invalid {
			t.Errorf("%s %s = %q, %v: %v; want it accepted: %v", c.typ, c.name, c.content, c.attributes, err, c.ok)
		}
	}
}
