package scap

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

func dataStream(t testing.TB) string {
	b, err := os.ReadFile("testdata/ds.xml")
	testcheck.NoError(t, err)
	return string(b)
}

func TestProfiles(t *testing.T) {
	ds := dataStream(t)
	ids, err := Profiles(strings.NewReader(ds))
	if err != nil || !slices.Equal(ids, []string{"xccdf_test_profile_Base", "xccdf_test_profile_foreign"}) {
		t.Fatalf("got %q, %v", ids, err)
	}
	_, err = FindProfile(ids, "bas")
	testcheck.Error(t, err, fleet.NotFound, `no profile "bas"; it has Base, foreign`)
	for text, want := range map[string]string{"": "no profiles", ds[:len(ds)-30]: "unexpected EOF", results: `root element is "Benchmark"`} {
		_, err := Profiles(strings.NewReader(text))
		testcheck.Error(t, err, fleet.Invalid, want)
	}
}

func TestParseContent(t *testing.T) {
	sum := fleet.Sum(nil).String()
	stored := `{"Manifest":"` + sum + `","SHA256":"` + sum + `","Profiles":["a"]}`
	if c, err := ParseContent([]byte(stored)); err != nil || string(c.Encode()) != stored {
		t.Errorf("got %+v, %v", c, err)
	}
	for _, c := range [][3]string{{`"Profiles"`, `"Other"`, "Other"}, {`"SHA256":"e`, `"SHA256":"`, ""}, {`"Manifest":"e`, `"Manifest":"`, "invalid Manifest"}} {
		_, err := ParseContent([]byte(strings.Replace(stored, c[0], c[1], 1)))
		testcheck.Error(t, err, fleet.Invalid, c[2])
	}
}

const (
	passed  = `<rule-result idref="xccdf_t_rule_a" severity="low"><result>pass</result></rule-result>`
	results = `<Benchmark><Rule id="xccdf_t_rule_a"><title>First</title></Rule><TestResult version="1">` + passed + `</TestResult>
<TestResult version="2"><rule-result idref="xccdf_t_rule_a" severity="high"><result> fail </result></rule-result>
<rule-result idref="b"><result>notchecked</result></rule-result><rule-result idref="c"><result>notselected</result></rule-result></TestResult></Benchmark>`
)

func TestParseResults(t *testing.T) {
	version, got, err := ParseResults(strings.NewReader(results))
	if err != nil || version != "2" || !slices.Equal(got, []Result{{"a", Fail, "high", "First"}, {"b", Manual, "", ""}}) {
		t.Errorf("got %q, %q, %v", version, got, err)
	}
	for n := range len(results) {
		if _, _, err := ParseResults(strings.NewReader(results[:n])); err == nil {
			t.Errorf("accepted the first %d bytes", n)
		}
	}
	if _, _, err := ParseResults(strings.NewReader("<TestResult>" + strings.Repeat(passed, MaxRules+1))); fmt.Sprint(err) != "the profile has more than 2000 rules" {
		t.Errorf("got %v", err)
	}
}

func FuzzProfiles(f *testing.F) {
	f.Add(dataStream(f))
	f.Fuzz(func(t *testing.T, text string) {
		ids, err := Profiles(strings.NewReader(text))
		if (err == nil) != (len(ids) > 0) || len(ids) > maxProfiles || slices.ContainsFunc(ids, func(id string) bool { return CheckName(ShortID(id)) != nil }) {
			t.Errorf("got %q, %v", ids, err)
		}
	})
}

func FuzzParseResults(f *testing.F) {
	f.Add(results)
	f.Fuzz(func(t *testing.T, text string) {
		_, got, err := ParseResults(strings.NewReader(text))
		if err == nil && (len(got) > MaxRules || slices.ContainsFunc(got, func(r Result) bool { return r.Result == "notselected" || r.Result == "notchecked" })) {
			t.Errorf("got %q", got)
		}
	})
}
