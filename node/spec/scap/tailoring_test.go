package scap

import (
	"os"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
)

const relaxed = "xccdf_test_profile_relaxed"

func tailoringFile(t testing.TB) string {
	b, err := os.ReadFile("testdata/tailoring.xml")
	testcheck.NoError(t, err)
	return string(b)
}

func TestTailoringAsPeopleSaveIt(t *testing.T) {
	clean := tailoringFile(t)
	for name, text := range map[string]string{
		"clean":             clean,
		"byte order mark":   "\ufeff" + clean,
		"CRLF":              strings.ReplaceAll(clean, "\n", "\r\n"),
		"default namespace": strings.NewReplacer("xccdf:", "", "xmlns:xccdf", "xmlns").Replace(clean),
	} {
		tailoring, err := ParseTailoring(strings.NewReader(text))
		if err != nil || !slices.Equal(tailoring.Profiles, []string{relaxed}) || !IsTailoring(strings.NewReader(text)) {
			t.Errorf("%s: got %+v, %v", name, tailoring, err)
		}
	}
}

func TestBadTailoring(t *testing.T) {
	clean := tailoringFile(t)
	profile := clean[strings.Index(clean, "<xccdf:Profile"):strings.Index(clean, "</xccdf:Tailoring>")]
	for text, want := range map[string]string{
		"":                    "it has no profiles",
		"{}":                  "it has no profiles",
		clean[:len(clean)-30]: "unexpected EOF",
		clean + clean:         "more than one root element",
		dataStream(t):         `its root element is "data-stream-collection"`,
		"\xff\xfe<\x00":       "save it as UTF-8",
		"\n" + clean:          "blank space before <?xml",

		strings.Replace(clean, "extends=", "extend=", 1):              `unknown attribute "extend"`,
		strings.Replace(clean, "xccdf:select ", "xccdf:selected ", 1): `unknown element "selected"`,
		strings.Replace(clean, `"true"`, `"True"`, 1):                 `exists has selected="True"`,

		strings.Replace(clean, "</xccdf:title>", "</title>", 1):  "line 7",
		strings.Replace(clean, "profile_relaxed", "profile_", 1): "a profile has an invalid name",
		strings.Replace(clean, profile, profile+profile, 1):      "the profile relaxed twice",
	} {
		_, err := ParseTailoring(strings.NewReader(text))
		testcheck.Error(t, err, fleet.Invalid, want)
	}

	_, err := ParseTailoring(strings.NewReader(clean + strings.Repeat(" ", MaxTailoring)))
	testcheck.Error(t, err, fleet.TooLarge, "must not exceed 4 MiB")
}

// oscap skips what the content lacks. That matters unless the tailoring file only deselects it.
func TestTailoringMustFitTheContent(t *testing.T) {
	check := func(old, replacement string) error {
		tailoring, err := ParseTailoring(strings.NewReader(strings.Replace(tailoringFile(t), old, replacement, 1)))
		testcheck.NoError(t, err)
		return tailoring.CheckAgainst(strings.NewReader(dataStream(t)), tailoring.Profiles[0])
	}

	testcheck.NoError(t, check("", ""))
	testcheck.NoError(t, check("profile_relaxed", "profile_Base")) // it replaces the content's profile
	testcheck.Error(t, check("rule_exists", "rule_exsits"), fleet.Invalid, "refers to xccdf_test_rule_exsits, which the content lacks")
	testcheck.Error(t, check("profile_Base", "profile_Bsae"), fleet.Invalid, "xccdf_test_profile_Bsae")
	testcheck.Error(t, check("<xccdf:title>", `<xccdf:set-value idref="typo">1</xccdf:set-value><xccdf:title>`), fleet.Invalid, "typo")
}

// A later change wins, and a profile includes the changes of its base in the same file.
func TestDescribeTailoring(t *testing.T) {
	tailoring, err := ParseTailoring(strings.NewReader(strings.Replace(tailoringFile(t), "</xccdf:Tailoring>", `
		<xccdf:Profile id="child" extends="xccdf_test_profile_relaxed">
			<xccdf:select idref="xccdf_test_rule_retired" selected="true"/>
			<xccdf:set-value idref="minlen"> 8 </xccdf:set-value>
		</xccdf:Profile></xccdf:Tailoring>`, 1)))
	testcheck.NoError(t, err)

	for profile, want := range map[string]string{
		relaxed: "based on Base; rules or groups left out: 2 (private, retired); values set: 0",
		"child": "based on Base; rules or groups left out: 1 (private); values set: 1 (minlen=8)",
	} {
		if got := tailoring.Describe(profile); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFindTailoredProfile(t *testing.T) {
	if id, err := FindTailoredProfile([]string{relaxed}, ""); id != relaxed || err != nil {
		t.Errorf("the only profile: got %q, %v", id, err)
	}
	_, err := FindTailoredProfile([]string{relaxed}, "base")
	testcheck.Error(t, err, fleet.NotFound, `the tailoring file has no profile "base"; it has relaxed`)
	_, err = FindTailoredProfile([]string{relaxed, "other"}, "")
	testcheck.Error(t, err, fleet.NotFound, "it has relaxed, other")
}

func FuzzParseTailoring(f *testing.F) {
	f.Add(tailoringFile(f))
	content := dataStream(f)
	f.Fuzz(func(t *testing.T, text string) {
		tailoring, err := ParseTailoring(strings.NewReader(text))
		if err != nil {
			return
		}
		for _, id := range tailoring.Profiles {
			testcheck.NoError(t, CheckName(ShortID(id)))
			if err := tailoring.CheckAgainst(strings.NewReader(content), id); err != nil && fleet.KindOf(err) != fleet.Invalid {
				t.Error(err)
			}
		}
	})
}
