package folder

import (
	"fmt"
	"strings"
	"testing"
)

func TestEnvValues(t *testing.T) {
	t.Setenv("OUTSIDE", "from the environment")
	for _, tt := range []struct{ text, want, warning string }{
		{`V=k7$Q9xyz`, `k7$Q9xyz`, "line 1: V: a $ was kept"},
		{`V="a\tb"`, "a\tb", ""},
		{`V="say \"hi\""`, `say "hi"`, ""},
		{`V="a\nb\\n\$c\\"`, "a\nb\\n$c\\", ""},
		{"# note\n\nV=\"x$hunter2\"", "x$hunter2", "line 3: V: a $ was kept"},
		{`V=${OUTSIDE}`, `${OUTSIDE}`, "a $ was kept"},
		{`V=${OUTSIDE:-x}`, `${OUTSIDE:-x}`, "a $ was kept"},
		{"V=$LATER\nLATER=1", "$LATER", "a $ was kept"},
		{"host=db1\nV=$host/${host}:${host:-x}", "db1/db1:db1", ""},
		{"B=1\nA='$B'\nV=\"$A\"", "$B", ""},
		{"A=1\nV=pa$$A", "pa$$A", "line 2: V: $$ was kept"},
		{`V=5$ or \$A$`, "5$ or $A$", ""},
		{`V=$(id)`, "$(id)", "command substitution"},
		{"V=`id`", "`id`", "command substitution"},
		{`V=C:\temp\`, `C:\temp\`, "a backslash was kept"},
		{`V="\d+"`, `\d+`, "a backslash was kept"},
		{`V="C:\temp"`, "C:\temp", "Windows path"},
		{`V='C:\temp\'`, `C:\temp\`, ""},
		{`export V='it'\''s'`, "it's", ""},
		{`V='it'"'"'s' # note`, "it's", ""},
		{`V='"a"'`, `"a"`, ""},
		{`V={"a": 1}`, `{"a": 1}`, ""},
		{"V=a#b # one # two", "a#b", ""},
		{"V=#fff", "#fff", ""},
		{"V=a #hunter2", "a", "read as a comment"},
		{"V =\u00a0 a b \t", "a b", ""},
		{"V: a", "a", ""},
		{`export A="1" V="2"`, "2", ""},
		{"V=\"a\\\nb\"", "ab", ""},
		{"A='1\n2'\nV=$x", "$x", "line 3: V"},
		{"V='a\r\nb'\n", "a\r\nb", ""},
		{"V='a\r\nb'\r\n", "a\nb", ""},
		{"\xEF\xBB\xBFV=\"a\r\nb\"\r\n", "a\nb", ""},
		{"export V=3 D=hunter2", "3 D=hunter2", "line 1: V: the rest of the line was read as one value"},
		{"V=5;", "5;", "line 1: V: the rest of the line"},
		{"V='5; D=4'", "5; D=4", ""},
		{"A=1\nE=\nV=${A:+a}.${A+b}.${A-c}.${E:+d}.${E+e}.${E:-f}.${E-g}", "a.b.1..e.f.", ""},
		{"A=1\nV=${A%x}", "${A%x}", "is not supported"},
		{"A=1\nV=${A:+'x'}", "${A:+'x'}", "is not supported"},
		{"V=1\nV=2", "2", "line 1: V is overridden on line 2"},
	} {
		t.Run(tt.text, func(t *testing.T) {
			im := &Import{}
			im.File(".env", []byte(tt.text))
			got := ""
			for _, item := range im.Items() {
				if item.Name == "/V" {
					got = string(item.Content)
				}
			}
			if got != tt.want || len(im.Failed) > 0 {
				t.Errorf("got %q, %v; want %q", got, im.Failed, tt.want)
			}
			if tt.warning == "" {
				wantNotes(t, im.Warnings)
			} else {
				wantNotes(t, im.Warnings, tt.warning)
			}
		})
	}
}

func TestEnvErrors(t *testing.T) {
	bomb := "A0=xxxxxxxx\n"
	for i := range 60 {
		bomb += fmt.Sprintf("A%d=$A%d$A%[2]d\n", i+1, i)
	}
	for text, want := range map[string]string{
		"A=1\nhunter2\n":        "line 2: expected NAME=VALUE",
		"A=1\nV=\"hunter2\nB=1": "line 2: the closing quote is missing",
		`V="hunter2\"`:          "line 1: the closing quote is missing",
		`V="{"hunter2": 1}"`:    "line 1: text follows the closing quote",
		`V='it\'s hunter2'`:     "line 1: text follows the closing quote",
		`V='it''s hunter2'`:     "line 1: text follows the closing quote",
		`V="a" hunter2`:         "line 1: text follows the closing quote",
		bomb:                    "variables expand to more than 16 MiB",
	} {
		if _, err := parseEnv(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%.40q: %v, want %q", text, err, want)
		}
	}
}

// The parser must not panic on any input, and a value in shell single quotes must round-trip.
func FuzzEnv(f *testing.F) {
	for _, seed := range []string{"it's", "a\r\nb\\", "'\r\n'", `A="${B:-c}\"" #d`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		_, _ = parseEnv(text)
		got, err := parseEnv("export V='" + strings.ReplaceAll(text, "'", `'\''`) + "'\n")
		if err != nil || len(got) != 1 || got[0].value != text || len(got[0].warnings) > 0 {
			t.Errorf("%q: got %+v, %v", text, got, err)
		}
	})
}
