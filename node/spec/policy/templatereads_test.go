package policy

import (
	"strings"
	"testing"

	"fleet/node/fleet"
)

// An operator's templates read names outside their role. The hint extends the role that allows the
// command, by as little as possible.
func TestTemplateRemedy(t *testing.T) {
	for _, test := range []struct {
		rolePaths, names []string
		want             string
	}{
		{nil, []string{"/shared/motd"}, "--path /shared/motd"},
		{nil, []string{"/db/*", "/db/eu-*", "token"}, "--path /db,token"},
		{nil, []string{"*"}, "--path /"},
		{nil, []string{"/a/b; reboot"}, "--path /a"},
		{[]string{"/web"}, []string{"/shared/motd", "/web/port"}, "--add-path /shared/motd"},
	} {
		may := Of(&fleet.Operator{Name: "wes", Held: []fleet.HeldRole{
			{Name: "author", Rules: []fleet.AccessRule{{Operations: []string{DefineWindow}}}},
			{Name: "web", Rules: []fleet.AccessRule{
				{Operations: []string{SendCommand}, Labels: map[string]string{"role": "web"}, Paths: test.rolePaths},
			}},
		}})

		err := may.CheckTemplateReads(Request{Operation: SendCommand}, test.names)

		want := ": fleet role put web --from web " + test.want
		if got := fleet.HintOf(WithTemplateRemedy(err)); !strings.HasSuffix(got, want) || TemplateRemedy(err) != got {
			t.Errorf("%q: got the hint %q and the remedy %q, want both to end with %q", test.names, got, TemplateRemedy(err), want)
		}
	}
}
