package folder

import (
	"bytes"
	"strings"
	"testing"
)

var freezeFiles = map[string]string{
	"kind: Freeze\nfrom: 2027-12-20\nto: 2028-01-02\ntime-zone: Europe/Berlin\nwindows: a, b*": `{"Windows":["a","b*"],"Periods":[{"From":"2027-12-20T00:00:00+01:00","Until":"2028-01-03T00:00:00+01:00"}]}`,
	"Periods:\n- {From: 2027-12-20 18:00, Until: '2027-12-21T08:00:00+02:00', Summary: 1.10}":  `{"Periods":[{"From":"2027-12-20T18:00:00Z","Until":"2027-12-21T06:00:00Z","Summary":"1.10"}]}`,
}

func TestParseFreeze(t *testing.T) {
	for text, want := range freezeFiles {
		f, err := ParseFreeze([]byte(text))
		if got := jsonOf(t, f); err != nil || got != want {
			t.Errorf("%q: %v\n got %s\nwant %s", text, err, got, want)
		}
	}
	for text, want := range map[string]string{
		"kind: freeze":                          "either From and Until",
		"From: 2027-12-20\nPeriods: []":         "either From and Until",
		"From: 2027-12-20":                      "requires From and Until",
		"Periods:":                              "expected a map",
		"Periods: []\nWindows: []":              "line 2: Windows is empty",
		"Periods: []\nTimezone: Berlin":         "line 2: ",
		"Periods:\n- {Form: a}":                 "did you mean From?",
		"Periods:\n- {From: 1/2/27, Until: 27}": "line 2: From: invalid date",
	} {
		if _, err := ParseFreeze([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
}

// FuzzParseFreeze checks that a parsed freeze round-trips through FormatFreeze.
func FuzzParseFreeze(f *testing.F) {
	for text := range freezeFiles {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		freeze, err := ParseFreeze(b)
		if err != nil {
			return
		}
		for _, p := range freeze.Periods {
			if p.From.Unix() < 0 || p.Until.UTC().Year() > 2199 { // converting to UTC moved the date outside the supported years
				return
			}
		}
		text := FormatFreeze(freeze)
		if again, err := ParseFreeze(text); err != nil || !bytes.Equal(FormatFreeze(again), text) {
			t.Errorf("%s\nwas read as %+v, %v", text, again, err)
		}
	})
}
