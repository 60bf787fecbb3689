package policy

import (
	"bytes"
	"os"
	"reflect"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func goldenRole(tb testing.TB) []byte {
	b, err := os.ReadFile("testdata/role.json")
	testcheck.NoError(tb, err)
	return bytes.TrimSpace(b)
}

// Stored roles are parsed again by every restore, so the format cannot change.
func TestGoldenRole(t *testing.T) {
	want := &fleet.AccessRole{Description: "Web team", Rules: []fleet.AccessRule{
		{
			Operations: []string{SendCommand}, Labels: labels("role=web env=prod"), Voters: true, Accounts: []string{"deploy"}, Paths: []string{"/web"},
			Documents: []fleet.DocumentRule{{
				Name: "restart", SHA256: []string{strings.Repeat("1", 64)}, Parameters: map[string][]string{"unit": {"nginx"}, "note": {}},
				Includes: map[string]string{"inner": strings.Repeat("2", 64)},
			}},
		},
		{Operations: []string{"PutTarget"}, Prefixes: []string{"web-"}},
	}}
	got, err := Parse("web", goldenRole(t))
	testcheck.NoError(t, err)
	if !reflect.DeepEqual(got, want) || !bytes.Equal(Encode(want), goldenRole(t)) {
		t.Errorf("parsed %+v, encoded %s", got, Encode(want))
	}
}

func TestParseRejects(t *testing.T) {
	for _, c := range [][2]string{
		{``, "0 rules"},
		{strings.Repeat(`{"Operations":["Read"]},`, MaxRules) + `{}`, "21 rules"},
		{`{"Operations":["Read"],"Deny":true}`, "invalid role"},
		{`{}`, "no Operations"},
		{`{"Operations":["*"]}`, "cannot contain *"},
		{`{"Operations":["Send*"]}`, "in Operations"},
		{`{"Operations":["SendCommand:deploy"]}`, "in Operations"},
		{`{"Operations":["ReadHosts"]}`, "use Read"},
		{`{"Operations":["Read"],"Labels":{"role":"web*"}}`, "label value"},
		{`{"Operations":["Read"],"Voters":true}`, "requires Labels"},
		{`{"Operations":["StartSession"],"Accounts":["*"]}`, "in Accounts"},
		{`{"Operations":["GetSecrets"],"Paths":["/web/"]}`, "in Paths"},
		{`{"Operations":["PutTarget"],"Prefixes":[""]}`, "in Prefixes"},
		{`{"Operations":["SendCommand"],"Documents":[{"Name":"web-*"}]}`, "without wildcards"},
		{`{"Operations":["SendCommand"],"Documents":[{"Name":"restart"}]}`, "has no SHA256"},
		{`{"Operations":["SendCommand"],"Documents":[{"Name":"restart","SHA256":["1"]}]}`, "lower-case hex"},
		{`{"Operations":["SendCommand"],"Accounts":["deploy"]}`, "requires Documents"},
		{`{"Operations":["GetSecrets"],"Labels":{"a":"b"}}`, "no operation that acts on hosts"},
		{`{"Operations":["SendCommand"],"Prefixes":["web-"]}`, "has Prefixes"},
		{`{"Operations":["RenameNode"],"Accounts":["deploy"]}`, "has Accounts"},
		{`{"Operations":["Read","CreateBackup"],"Labels":{"a":"b"}}`, "applies to the whole fleet"},
		{`{"Operations":["Read","GetSecrets"],"Labels":{"a":"b"}}`, "requires Paths"},
		{`{"Operations":["Read","PutTarget"],"Labels":{"a":"b"}}`, "requires Prefixes"},
	} {
		_, err := Parse("web", []byte(`{"Rules":[`+c[0]+`]}`))
		testcheck.Error(t, err, fleet.Invalid, c[1])
	}
	for name, want := range map[string]string{"Admin": "built-in role", "a/b": "invalid role name", "": "invalid role name"} {
		_, err := Parse(name, goldenRole(t))
		testcheck.Error(t, err, fleet.Invalid, want)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(goldenRole(f))
	f.Add([]byte(`{"Rules":[{"Operations":["Read","StartSession:deploy","CreateActivation"],"Labels":{"a":""}}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		role, err := Parse("web", b)
		if err != nil {
			if fleet.KindOf(err) != fleet.Invalid {
				t.Fatalf("kind %s: %v", fleet.KindOf(err), err)
			}
			return
		}
		p := OfRules(role.Rules)
		if what, lacks := p.Lacks(p); lacks {
			t.Fatalf("the role lacks its own permission %s", what)
		}
		if encoded := Encode(role); len(encoded) <= MaxRoleBytes {
			_, err = Parse("web", encoded)
			testcheck.NoError(t, err)
		}
	})
}
