package policy

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func labels(text string) map[string]string {
	all := map[string]string{}
	for _, label := range strings.Fields(text) {
		key, value, _ := strings.Cut(label, "=")
		all[key] = value
	}
	return all
}

func host(text string) *Host { return &Host{Name: "h", Labels: labels(text)} }

var v1, v2 = fleet.Sum([]byte("1")).String(), fleet.Sum([]byte("2")).String()

// permissions parses rules in JSON, in which V1 stands for a digest.
func permissions(t *testing.T, rules string) *Permissions {
	t.Helper()
	role, err := Parse("r", []byte(`{"Rules":[`+strings.ReplaceAll(rules, "V1", v1)+`]}`))
	testcheck.NoError(t, err)
	return Of(&fleet.Operator{Name: "bob", Held: []fleet.HeldRole{{Name: "r", Rules: role.Rules}}})
}

const (
	webCommands = `{"Operations":["SendCommand"],"Labels":{"role":"web"}}`
	restart     = `{"Operations":["SendCommand"],"Documents":[{"Name":"restart","SHA256":["V1"],"Parameters":{"unit":["a","b"]},"Includes":{"inner:2":"V1"}}]}`
	secrets     = `{"Operations":["GetSecrets"],"Paths":["/web"]}`
)

func TestDecide(t *testing.T) {
	web, voter := host("role=web env=prod"), host("role=web")
	voter.Voter = true
	run := func(sha256 string, unit ...string) Request {
		return Request{Operation: SendCommand, Document: "restart", SHA256: sha256, Parameters: map[string][]string{"unit": unit}}
	}
	for _, c := range []struct {
		rules   string
		request Request
		allowed bool
		reason  string
	}{
		{webCommands, Request{Operation: SendCommand, Host: web}, true, "role r allows SendCommand on hosts with role=web"},
		{webCommands, Request{Operation: StartSession, Host: web}, true, ""},
		{webCommands, Request{Operation: ReadCommands, Host: web}, true, ""},
		{webCommands, Request{Operation: SendCommand, Host: host("role=db")}, false, "only on hosts with role=web"},
		{webCommands, Request{Operation: ReadHosts, Host: host("")}, false, "only on hosts with role=web"},
		{webCommands, Request{Operation: SendCommand, Host: voter}, false, "excludes voters"},
		{webCommands, Request{Operation: SendCommand}, false, "only on hosts"},
		{webCommands, Request{Operation: SendCommand, Partial: true}, true, ""},
		{webCommands, Request{Operation: ReadParameters, Name: "/a"}, false, "permission to read parameters is missing"},
		{webCommands, Request{Operation: ReadFleet}, false, "permission to read the whole fleet is missing"},
		{`{"Operations":["Read"],"Labels":{"role":""}}`, Request{Operation: ReadHosts, Host: host("")}, false, "only on hosts"},
		{`{"Operations":["Read"],"Paths":["/web"]}`, Request{Operation: ReadHosts, Host: web}, false, "permission to read hosts is missing"},
		{`{"Operations":["StartSession:deploy"]}`, Request{Operation: StartSession, Host: voter, Account: "deploy"}, true, ""},
		{`{"Operations":["StartSession:deploy"]}`, Request{Operation: StartSession, Host: web, Account: "root"}, false, "only as deploy"},
		{restart, run(v1, "a", "b"), true, ""},
		{restart, run(v1, "a", "c"), false, "to be a or b"},
		{restart, run(v1), false, "to be a or b"},
		{restart, run(v2, "a"), false, "a different version"},
		{restart, Request{Operation: StartSession, Host: web}, false, "StartSession is missing"},
		{restart, Request{Operation: ReadDocuments, Document: "inner"}, true, ""},
		{restart, Request{Operation: ReadDocuments, Document: "other"}, false, "only document restart"},
		{secrets, Request{Operation: "GetSecrets", Name: "/web/a/b"}, true, ""},
		{secrets, Request{Operation: ReadParameters, Name: "/web"}, true, ""},
		{secrets, Request{Operation: "GetSecrets", Name: "/website"}, false, "below /web"},
		{`{"Operations":["GetSecrets"],"Paths":["/"]}`, Request{Operation: "GetSecrets", Name: "flat"}, true, ""},
		{webCommands + `,` + restart, Request{Operation: SendCommand, Host: host("role=db"), Document: "other"}, false, "only document restart"},
	} {
		p := permissions(t, c.rules)
		d := p.Decide(c.request)
		if d.Allowed != c.allowed || !strings.Contains(d.Reason, c.reason) || p.Allows(c.request) != c.allowed || (p.Check(c.request) == nil) != c.allowed {
			t.Errorf("%s, %+v: got %+v, want %v with %q", c.rules, c.request, d, c.allowed, c.reason)
		}
	}
}

func TestMayHasNoLimits(t *testing.T) {
	p := Of(&fleet.Operator{May: []string{AddTags}})
	for operation, want := range map[string]bool{
		AddTags: true, ChangeAccessLabels: true, ReadHosts: true, ReadCommands: true, ReadDocuments: true, ReadParameters: true, ReadFleet: true,
		SendCommand: false, "GetSecrets": false, ReplaySession: false,
	} {
		if p.Unlimited(operation) != want || p.Has(operation) != want {
			t.Errorf("%s: want %v", operation, want)
		}
	}
}

func TestLacks(t *testing.T) {
	const activations = `{"Operations":["CreateActivation"],"Labels":{"role":"web"}}`
	narrower := strings.NewReplacer(`"web"`, `"web","env":"prod"`, `"/web"`, `"/web/a"`, `"a","b"`, `"a"`).Replace
	for _, c := range []struct{ have, want, lacks string }{
		{webCommands, narrower(webCommands), ""},
		{secrets, narrower(secrets), ""},
		{restart, narrower(restart), ""},
		{narrower(webCommands), webCommands, "SendCommand on hosts with role=web"},
		{narrower(secrets), secrets, "GetSecrets for parameters below /web"},
		{narrower(restart), restart, "SendCommand on all hosts with document restart"},
		{webCommands, `{"Operations":["SendCommand"],"Labels":{"role":"web"},"Voters":true}`, "SendCommand on hosts and voters with role=web"},
		{activations, narrower(activations), "CreateActivation on hosts with env=prod role=web"},
		{activations + `,{"Operations":["ChangeAccessLabels"]}`, narrower(activations), ""},
	} {
		if what, lacks := permissions(t, c.have).Lacks(permissions(t, c.want)); what != c.lacks || lacks != (c.lacks != "") {
			t.Errorf("%s, %s: lacks %q, want %q", c.have, c.want, what, c.lacks)
		}
	}
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

var someOperations = []string{
	Read, SendCommand, SendCommand, StartSession, CancelCommand, ReplaySession, AddTags, "CreateActivation", "GetSecrets", "PutTarget", "DefineDocument", ChangeAccessLabels,
}

func randomLabels(r *rand.Rand) map[string]string {
	return labels(pick(r, "", "", "a=1", "a=1", "a=2", "b=1", "a=1 b=1"))
}

func randomParameters(r *rand.Rand) map[string][]string {
	return pick(r, nil, map[string][]string{"p": {}}, map[string][]string{"p": {"x"}}, map[string][]string{"p": {"x", "y"}}, map[string][]string{"p": {"x"}, "q": {"z"}})
}

// randomRule returns a valid rule for these operations.
func randomRule(r *rand.Rand, operations []string) fleet.AccessRule {
	for {
		rule := fleet.AccessRule{
			Operations: operations, Labels: randomLabels(r), Voters: r.IntN(4) == 0,
			Accounts: pick(r, nil, nil, []string{"root"}, []string{"root", "deploy"}),
			Paths:    pick(r, nil, nil, []string{"/"}, []string{"/a"}, []string{"/a/b", "/ab"}),
			Prefixes: pick(r, nil, nil, []string{"/a"}, []string{"/ab"}),
		}
		for range r.IntN(3) {
			rule.Documents = append(rule.Documents, fleet.DocumentRule{
				Name: pick(r, "d", "d", "e"), SHA256: pick(r, []string{v1}, []string{v1, v2}), Parameters: randomParameters(r),
				Includes: pick(r, nil, map[string]string{"e": v1}, map[string]string{"e": v2}),
			})
		}
		if checkRule(&rule, ScopeOf) == nil {
			return rule
		}
	}
}

func randomRequest(r *rand.Rand, operation string) Request {
	request := Request{
		Operation: operation, Host: &Host{Labels: randomLabels(r), Voter: r.IntN(4) == 0}, Account: pick(r, "root", "deploy", "www"),
		Name: pick(r, "/a", "/a/b", "/ab", "/c"), Document: pick(r, "d", "d", "e", sessionDocument.Name), SHA256: pick(r, v1, v1, v2), Parameters: randomParameters(r),
	}
	if request.Parameters != nil && r.IntN(3) == 0 {
		request.Parameters[CarriedDocuments] = []string{pick(r, "e\n1", "e\n2")}
	}
	return request
}

// Delegation is safe only if Lacks is a subset test.
func TestLacksIsSound(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	reserved := func(string) bool { return true }
	subsets, allowed := 0, 0
	for range 3000 {
		operations := []string{pick(r, someOperations...), pick(r, someOperations...), pick(r, "StartSession:deploy", Read, SendCommand)}
		have := []fleet.AccessRule{randomRule(r, operations[:1+r.IntN(3)]), randomRule(r, operations[1:2])}
		want := []fleet.AccessRule{randomRule(r, pick(r, operations[:1], operations[:2], operations[2:]))}
		p, other := OfRules(have), OfRules(want)
		if _, lacks := p.Lacks(other); lacks {
			continue
		}
		subsets++
		for range 40 {
			request := randomRequest(r, pick(r, other.list...).operation)
			got := other.Allows(request)
			if got != other.Decide(request).Allowed || got != other.Hosts(request)(*request.Host) {
				t.Fatalf("Allows, Decide and Hosts disagree about %+v in %+v", request, want)
			}
			if got {
				allowed++
			}
			if got && !p.Allows(request) || other.NewHost(request.Host.Labels, reserved) == nil && p.NewHost(request.Host.Labels, reserved) != nil {
				t.Fatalf("%+v\ncovers %+v\nbut does not allow %+v on %+v", have, want, request, request.Host)
			}
		}
	}
	if subsets < 300 || allowed < 3000 {
		t.Errorf("only %d subsets and %d allowed requests were compared", subsets, allowed)
	}
}

// BenchmarkLacks measures Lacks on the largest sets of rules. Lacks runs whenever a lease is used.
func BenchmarkLacks(b *testing.B) {
	var rules []fleet.AccessRule
	for i := range MaxHeld * MaxRules {
		rules = append(rules, fleet.AccessRule{
			Operations: []string{SendCommand, CancelCommand, ReplaySession, AddTags, RemoveTags, "RenameNode", "CreateActivation", "DeleteActivation"},
			Labels:     labels("team=" + strconv.Itoa(i) + strings.Repeat(" env=prod", i%2)),
		})
	}
	p := OfRules(rules)
	for b.Loop() {
		if what, lacks := p.Lacks(p); lacks {
			b.Fatal(what)
		}
	}
}

func TestLabelsLimitGrants(t *testing.T) {
	db := permissions(t, `{"Operations":["DefineGrant"],"Labels":{"role":"db"},"Paths":["/db"]}`)
	anywhere := permissions(t, `{"Operations":["DefineGrant"],"Paths":["/db"]}`)
	grant := func(text string) Request { return Request{Operation: DefineGrant, Name: "/db", Host: host(text)} }
	testcheck.NoError(t, db.Check(grant("role=db")))
	testcheck.NoError(t, anywhere.Check(grant("role=web")))
	testcheck.Error(t, db.Check(grant("role=web")), fleet.Denied, "only on hosts with role=db")
	if what, _ := db.Lacks(anywhere); what != "DefineGrant for parameters below /db to all hosts" {
		t.Errorf("the rule with labels lacks %q", what)
	}
	if what, lacks := anywhere.Lacks(db); lacks {
		t.Errorf("the rule without labels lacks %q", what)
	}
}

func TestDenialsUseKnownNames(t *testing.T) {
	if what, _ := permissions(t, webCommands).Lacks(OfRules(BuiltIn("viewer").Rules)); what != "permission to read all hosts" {
		t.Errorf("lacks %q", what)
	}
	testcheck.Error(t, permissions(t, restart).Check(Request{Operation: SendCommand, Document: "restart", SHA256: v2}), fleet.Denied, "fleet role put r --refresh")
}
