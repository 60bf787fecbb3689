package folder

import (
	"bytes"
	"strings"
	"testing"

	"fleet/node/lib/testcheck"
	"fleet/node/spec/policy"
)

var roleFiles = map[string]string{
	"\ufeffkind: Role\r\nrules:\r\n  operations: Read\r\n  labels: {tier: 1.10, live: true}\r\n  voters: yes\r\n": `{"Rules":[{"Operations":["Read"],"Labels":{"live":"true","tier":"1.10"},"Voters":true}]}`,

	"Rules: [{Operations: [Read], Labels: {role: [web, db]}}]": `{"Rules":[{"Operations":["Read"],"Labels":{"role":"db"}},{"Operations":["Read"],"Labels":{"role":"web"}}]}`,
	"Rules: [{Operations: [Read], Labels: role=web}]":          `{"Rules":[{"Operations":["Read"],"Labels":{"role":"web"}}]}`,

	"{Rules: {Operations: Read}, Approvers: [ann, role: dba]}":         `{"Rules":[{"Operations":["Read"]}],"Approvers":{"From":["ann","role:dba"],"Required":1}}`,
	"{Rules: {Operations: Read}, Approvers: {From: ann, Required: 2}}": `{"Rules":[{"Operations":["Read"]}],"Approvers":{"From":["ann"],"Required":2}}`,

	`{"Name": "x", "Version": 2, "Description": "d", "Rules": [{"Operations": ["SendCommand"], "Documents": ["a", {"Name": "b", "Parameters": {"N": 1, "Any": []}}]}]}`: `{"Description":"d","Rules":[{"Operations":["SendCommand"],"Documents":[{"Name":"a"},{"Name":"b","Parameters":{"Any":[],"N":["1"]}}]}]}`,
}

func TestParseRole(t *testing.T) {
	for text, want := range roleFiles {
		role, err := ParseRole([]byte(text))
		testcheck.NoError(t, err)
		if got := string(policy.Encode(role)); got != want {
			t.Errorf("%q:\n got %s\nwant %s", text, got, want)
		}
	}
	role, err := ParseRole([]byte("Rules: {Operations: SendCommand, Documents: [a, {Name: b, Parameters: {}}]}"))
	testcheck.NoError(t, err)
	if d := role.Rules[0].Documents; d[0].Parameters != nil || d[1].Parameters == nil {
		t.Errorf("absent and empty Parameters must differ: %#v", d)
	}
}

func TestParseRoleErrors(t *testing.T) {
	for rule, want := range map[string]string{
		"Label: {a: b}":                            `unknown key "Label"`,
		"Labels: ":                                 "Labels is empty",
		"Labels: {}":                               "Labels is empty",
		"Documents: []":                            "Documents is empty",
		"Labels: {a: []}":                          "invalid label",
		"Labels: {a: b}, labels: {c: d}":           "duplicate key",
		"Labels: [a=b, a=c]":                       "write a=b,c",
		"Labels: 'a=b,c=d'":                        "specify each key separately",
		"Labels: [a!=b]":                           "cannot exclude",
		"Labels: {a: 'web*'}":                      "wildcards",
		"Labels: ['a=1,2,3,4,5', 'b=1,2,3,4,5']":   "combinations",
		"Voters: maybe":                            "true or false",
		"Documents: {Name: a, Parameters: {b: }}":  "use [] to allow any value",
		"Documents: {Name: a, Parameters: [b]}":    "must be a map",
		"Documents: {Name: a, Includes: {b: abc}}": "requires SHA256",
	} {
		if _, err := ParseRole([]byte("Rules: [{Operations: Read, " + rule + "}]")); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", rule, err, want)
		}
	}
}

func TestEmptyApproversAreAnError(t *testing.T) {
	for _, value := range []string{"", "[]", "{}", "{Required: 2}", "[[]]"} {
		if role, err := ParseRole([]byte("Rules: {Operations: Read}\nApprovers: " + value)); err == nil {
			t.Errorf("%q is read as %+v", value, role.Approvers)
		}
	}
}

// FuzzParseRole checks that a parsed role round-trips through FormatRole.
func FuzzParseRole(f *testing.F) {
	for text := range roleFiles {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		role, err := ParseRole(b)
		if err != nil {
			return
		}
		for _, r := range role.Rules {
			if len(r.Operations) == 0 { // policy.Parse rejects it
				return
			}
		}
		text, err := FormatRole(role)
		testcheck.NoError(t, err)
		again, err := ParseRole(text)
		if err != nil || !bytes.Equal(policy.Encode(role), policy.Encode(again)) {
			t.Errorf("%s was written as\n%s\nand read as %+v, %v", policy.Encode(role), text, again, err)
		}
	})
}
