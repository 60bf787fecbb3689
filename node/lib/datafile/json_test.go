package datafile

import (
	"strings"
	"testing"
)

func TestCutOffJSONIsToldFromAMistakeAtItsEnd(t *testing.T) {
	const cutOff, mistake = "unexpected end of input", "invalid character"
	for _, c := range []struct{ text, want string }{
		{`{"a":1`, cutOff},
		{`{"a":`, cutOff},
		{`{"a`, cutOff},
		{"[1,\n", cutOff},
		{"[tru", cutOff},
		{`[1,]`, mistake},
		{`[1,x`, mistake},
		{`[1 2`, mistake},
		{`[1,,`, mistake},
		{"{\"a\":1]\n", mistake},
		{"[\"a\n", mistake},
	} {
		_, err := parseJSON([]byte(c.text), Options{MaxValues: 100})

		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %v, want %q", c.text, err, c.want)
		}
	}
}
