package definition

import (
	"bytes"
	"reflect"
	"slices"
	"testing"
	"time"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

// Operators sign these texts and voters store them, so their meaning must never change.
const (
	goldenGrant = `{"Readers":[{"Labels":{"env":"prod","role":"web"},"Users":["33","deploy"]},{}]}`
	goldenRule  = "-- title: OpenSSL is current\n-- severity: high\nSELECT node FROM application WHERE name = 'openssl'\n"

	goldenBaseline = `OperatingSystem: DEBIAN
Description: web servers
PatchGroups: [web]
DefaultBaseline: true
GlobalFilters: {PatchFilters: [{Key: PRODUCT, Values: [Debian12]}]}
ApprovalRules:
  PatchRules:
    - {PatchFilterGroup: {PatchFilters: [{Key: PRIORITY, Values: [Required]}]}, ApproveAfterDays: 7, ComplianceLevel: HIGH}
    - {Section: [admin], ApproveUntilDate: "2026-07-01", EnableNonSecurity: true}
ApprovedPatches: [CVE-2026-0001]
ApprovedPatchesComplianceLevel: CRITICAL
RejectedPatches: ["linux-*"]
RejectedPatchesAction: BLOCK
`
)

func TestGoldenGrant(t *testing.T) {
	want := &fleet.ReadGrant{Readers: []fleet.Reader{{Labels: map[string]string{"env": "prod", "role": "web"}, Users: []string{"33", "deploy"}}, {}}}
	if got, err := ParseGrant([]byte(goldenGrant)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
	if got := string(want.Encode()); got != goldenGrant {
		t.Errorf("got %s\nwant %s", got, goldenGrant)
	}
}

func TestGoldenRule(t *testing.T) {
	want := ComplianceRule{Title: "OpenSSL is current", Severity: "HIGH", Query: goldenRule}
	if got, err := ParseRule([]byte(goldenRule)); err != nil || got != want {
		t.Errorf("got %+v, %v; want %+v", got, err, want)
	}
}

func TestGoldenBaseline(t *testing.T) {
	want := &Baseline{
		OperatingSystem: "DEBIAN", Description: "web servers", PatchGroups: []string{"web"}, Default: true,
		Global: []Filter{{"PRODUCT", []string{"Debian12"}}},
		Rules: []Rule{
			{Filters: []Filter{{"PRIORITY", []string{"Required"}}}, Level: "HIGH", AfterDays: 7},
			{Filters: []Filter{{"SECTION", []string{"admin"}}}, Until: time.Date(2026, 7, 2, 0, 0, 0, 0, time.UTC), NonSecurity: true},
		},
		Approved: []string{"CVE-2026-0001"}, Level: "CRITICAL", Rejected: []string{"linux-*"}, Block: true,
	}
	if got, err := ParseNewBaseline([]byte(goldenBaseline)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("as new input: got %+v, %v; want %+v", got, err, want)
	}
	if got, err := ParseBaseline([]byte(goldenBaseline)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v\nwant %+v", got, err, want)
	}
}

func TestGoldenCarriedBaseline(t *testing.T) {
	for hosts, ids := range map[string][]fleet.NodeID{"*": nil, "mi-1 mi-2": {"mi-1", "mi-2"}} {
		want := "web:3\n" + hosts + "\n" + goldenBaseline
		if got := Carry("web:3", ids, []byte(goldenBaseline)); got != want {
			t.Errorf("got %q\nwant %q", got, want)
		}
		if name, to, content := Carried(want); name != "web:3" || to != hosts || string(content) != goldenBaseline {
			t.Errorf("%q is read as %q, %q, %q", want, name, to, content)
		}
	}
}

func FuzzParseGrant(f *testing.F) {
	f.Add([]byte(goldenGrant))
	f.Add([]byte(`{"Readers":[{"Users":["b","a","a"]},{"Labels":{}}]}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		g, err := ParseGrant(b)
		if err != nil {
			return
		}
		encoded := g.Encode()
		if checkGrant("/app", b, nil) == nil && !bytes.Equal(b, encoded) {
			t.Errorf("accepted %s, a second encoding of %s", b, encoded)
		}
		if again, err := ParseGrant(encoded); err != nil || len(again.Readers) != len(g.Readers) {
			t.Errorf("%s is read back as %+v, %v", encoded, again, err)
		}
	})
}

func FuzzParseRule(f *testing.F) {
	f.Add([]byte(goldenRule))
	f.Add([]byte("-- severity: urgent\nSELECT 1"))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, err := ParseRule(b)
		if err == nil && (!slices.Contains(Severities, r.Severity) || r.Query != string(b) || bytes.IndexByte(b, 0) >= 0) {
			t.Errorf("accepted %+v", r)
		}
	})
}

func FuzzParseBaseline(f *testing.F) {
	f.Add([]byte(goldenBaseline))
	f.Add([]byte(`{"OperatingSystem": "UBUNTU", "ApprovalRules": [{"ApproveAfterDays": 361}]}`))
	f.Fuzz(func(t *testing.T, content []byte) {
		b, err := ParseBaseline(content)
		if err != nil {
			return
		}
		if !slices.Contains(patchSystems, b.OperatingSystem) || len(b.Rules) > maxRules || max(len(b.Approved), len(b.Rejected)) > maxPatches ||
			slices.ContainsFunc(b.Rules, func(r Rule) bool { return r.AfterDays < 0 || r.AfterDays > maxDays }) {
			t.Errorf("accepted %+v", b)
		}
	})
}

// Voters run these checks on whatever an operator submits.
func FuzzCheckParameter(f *testing.F) {
	f.Add("/app/hosts", []byte("a,b"), "Type", "StringList")
	f.Add("/app/port", []byte("80"), "AllowedPattern", `^\d+$`)
	f.Fuzz(func(t *testing.T, name string, value []byte, key, attribute string) {
		if entry.CheckDefinitionName(name) != nil { // the request's decoder refuses these first
			return
		}
		err := checkParameter(name, value, map[string]string{"Type": "String", key: attribute})
		if kind := fleet.KindOf(err); err != nil && kind != fleet.Invalid && kind != fleet.TooLarge {
			t.Errorf("refused as %s: %v", kind, err)
		}
	})
}

func TestApproveAfterDaysWithUnit(t *testing.T) {
	for _, days := range []string{"7", "7d", "7 days", "'7.0'"} {
		b, err := ParseNewBaseline([]byte("OperatingSystem: SUSE\nApprovalRules: [{ApproveAfterDays: " + days + "}]"))
		if err != nil || b.Rules[0].AfterDays != 7 {
			t.Errorf("%s: got %+v, %v", days, b, err)
		}
	}
}

func TestKeyWithTwoSpellingsIsDeterministic(t *testing.T) {
	for range 100 {
		b, err := ParseBaseline([]byte("OperatingSystem: SUSE\nApprovedPatches: [a]\napproved_patches: [b]"))
		if err != nil || b.Approved[0] != "b" {
			t.Fatalf("got %+v, %v", b, err)
		}
	}
}
