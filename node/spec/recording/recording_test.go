package recording

import (
	"strings"
	"testing"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

const (
	auditor = "age1mupxlej3jzc8eafj0plzefwn0y97gll2fr3yvjn0vcqqnur965sq04xr8u"
	stored  = `{"Labels":[{"Key":"role","Values":["web"]}],"Without":[{"Key":"env","Values":["dev"]}],"Auditors":["` + auditor + `"],"Syslog":true}`
)

func TestStoredForm(t *testing.T) {
	p, err := Parse([]byte(stored))
	testcheck.NoError(t, err)
	p.Auditors = []string{" " + strings.ToUpper(auditor) + "\r\n", auditor}
	if b, err := Encode(*p); err != nil || string(b) != stored {
		t.Errorf("got %s, %v", b, err)
	}
	if !Covers(p, map[string]string{"role": "web"}) || Covers(p, map[string]string{"role": "web", "env": "dev"}) || Covers(p, nil) {
		t.Error("the policy covers the wrong hosts")
	}
}

func TestInvalidPolicies(t *testing.T) {
	private, err := age.GenerateX25519Identity()
	testcheck.NoError(t, err)
	for content, want := range map[string]string{
		`{"Auditors":["KEY"]}`: "either all hosts or",
		`{"All":true,"Labels":[{"Key":"a"}],"Auditors":["KEY"]}`: "either all hosts or",
		`{"Labels":[{"Key":""}],"Auditors":["KEY"]}`:             "label key",
		`{"All":true}`: "got 0 auditors",
		`{"All":true,"Auditors":["KEY"` + strings.Repeat(`,"KEY"`, 8) + `]}`: "got 9 auditors",
		`{"All":true,"Auditors":["age1x"]}`:                                  "not a valid age public key",
		`{"All":true,"Auditors":["` + private.String() + `"]}`:               "is a private key",
		`{"All":true,"Auditors":["KEY"],"Off":true}`:                         "cannot parse",
	} {
		_, err := Parse([]byte(strings.ReplaceAll(content, `"KEY"`, `"`+auditor+`"`)))
		if fleet.KindOf(err) != fleet.Invalid || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), private.String()) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(stored))
	f.Fuzz(func(t *testing.T, content []byte) {
		p, err := Parse(content)
		if err != nil {
			return
		}
		b, err := Encode(*p)
		testcheck.NoError(t, err)
		_, err = Parse(b)
		testcheck.NoError(t, err)
	})
}
