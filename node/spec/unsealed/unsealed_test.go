package unsealed

import (
	"encoding/base64"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/raftfsm/entry"
)

const inputLine = `chmod 700 "$0.run"; base64 -d >"$0.in" <<'END'`

// wrap returns a script as clients up to release 0.6.0 wrapped it.
func wrap(script, input string) []string {
	end := "END"
	for strings.Contains(script, end) {
		end += "_"
	}
	encoded := base64.StdEncoding.EncodeToString([]byte(input))
	return []string{`set -e; cat >"$0.run" <<'` + end + "'", script, end, inputLine, encoded, "END", `exec /bin/sh "$0.run" <"$0.in"`}
}

// record returns the audit record of a command, within the limits of a line.
func record(t *testing.T, parameters map[string][]string) *fleet.AuditRecord {
	r := &fleet.AuditRecord{}
	r.Detail = map[string]string{"Document": fleet.ScriptDocument}
	r.Parameters = map[string]string{}
	for name, items := range parameters {
		r.Parameters[name] = strings.Join(items, "\n")
	}

	stored := &fleet.AuditRecord{}
	if err := json.Unmarshal(entry.EncodeLine(r), stored); err != nil {
		t.Fatal(err)
	}
	return stored
}

func TestRedact(t *testing.T) {
	given := map[string][]string{
		scriptParameter:      wrap("cat >key", "hunter2"),
		environmentParameter: {"PW=a=b", "EMPTY=", "REF={{ssm-secure:/db}}"},
	}
	got, found := Redact(fleet.ScriptDocument, given)

	script := wrap("cat >key", "")
	script[4] = "(redacted: 7 bytes)"
	want := map[string][]string{
		scriptParameter:      script,
		environmentParameter: {"PW=(redacted: 3 bytes)", "EMPTY=", "REF={{ssm-secure:/db}}"},
		RedactedParameter:    {Stdin, "PW"},
	}
	if !found || !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %q, want %q", got, want)
	}
	if !slices.Equal(given[scriptParameter], wrap("cat >key", "hunter2")) || given[environmentParameter][0] != "PW=a=b" {
		t.Errorf("the original became %q", given)
	}
}

func TestRedactPasswordParameters(t *testing.T) {
	got, _ := Redact("AddUser", map[string][]string{
		"DbPassword": {"hunter22"}, "Password": {"{{ssm:/db/password}}"}, "PasswordLength": {"12"},
	})
	want := map[string][]string{
		"DbPassword": {"(redacted: 8 bytes)"}, "Password": {"{{ssm:/db/password}}"}, "PasswordLength": {"12"},
		RedactedParameter: {"DbPassword"},
	}
	if !maps.EqualFunc(got, want, slices.Equal) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestOrdinaryCommandsStayWhole(t *testing.T) {
	marked := map[string][]string{environmentParameter: {"LANG=C"}, fleet.ValuesMarker: {"true"}}
	MarkPlain(fleet.ScriptDocument, marked)

	for name, parameters := range map[string]map[string][]string{
		"marked variables":     marked,
		"only arguments":       {scriptParameter: wrap("echo $1", "")},
		"code after a comment": {scriptParameter: {"# " + inputLine, "/sbin/reboot", "END", ""}},
		"code after a here-document that ends like the wrapper": {
			scriptParameter: slices.Concat(wrap("true", "")[:3], []string{`cat <<"` + inputLine + `"`, inputLine, "/sbin/reboot", "END", ""}),
		},
		"code in the inner script": {scriptParameter: wrap(inputLine+"\n/sbin/reboot\nEND\ntrue", "")},
		"not only base64":          {scriptParameter: slices.Replace(wrap("true", ""), 4, 5, "aGk= ; reboot")},
	} {
		if got, found := Redact(fleet.ScriptDocument, parameters); found || RedactRecord(record(t, parameters)) {
			t.Errorf("%s: redacted to %q", name, got)
		}
	}
	if _, found := Redact("deploy", map[string][]string{environmentParameter: {"tier=prod"}}); found {
		t.Error("redacted the parameter of another document")
	}

	Unmark(marked)
	if _, found := Redact(fleet.ScriptDocument, marked); !found || !slices.Equal(marked[fleet.ValuesMarker], []string{"true"}) {
		t.Errorf("Unmark left %q", marked)
	}
}

// The limit of a line can cut the wrapper at any place.
func TestRedactTruncatedRecords(t *testing.T) {
	input := strings.Repeat("\xff", 30) // only slashes in base64
	for size := entry.MaxLineText - 220; size < entry.MaxLineText; size++ {
		r := record(t, map[string][]string{scriptParameter: wrap(strings.Repeat("x", size), input)})
		RedactRecord(r)
		if script := strings.ReplaceAll(r.Parameters[scriptParameter], "/bin/", ""); strings.Contains(script, "'END'\n/") {
			t.Fatalf("a script of %d bytes ends with %q", size, script[size:])
		}
	}

	r := record(t, map[string][]string{scriptParameter: wrap("cat", strings.Repeat("k", 10_000))})
	if !RedactRecord(r) || !strings.Contains(r.Parameters[scriptParameter], "\n(redacted: at least 3") {
		t.Errorf("got %q", r.Parameters)
	}
}

func TestRedactValuesWithSeveralLines(t *testing.T) {
	r := record(t, map[string][]string{environmentParameter: {"KEY=-----BEGIN\nMIIB\nc2VjcmV0cw==\n-----END", "RAW=MIIB\nc2VjcmV0c3M=", "PW=x"}})
	RedactRecord(r)
	if got, want := r.Parameters[environmentParameter], "KEY=(redacted: 37 bytes)\nRAW=(redacted: 17 bytes)\nPW=(redacted: 1 bytes)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Whatever the script, exactly the input is replaced. Arbitrary parameters cause no panic.
func FuzzRedact(f *testing.F) {
	f.Add("cat", "hunter2")
	f.Add("", "x")
	f.Add(strings.Join(wrap("END", "inner"), "\n"), "A=1\nB")
	f.Fuzz(func(t *testing.T, script, input string) {
		RedactRecord(record(t, map[string][]string{scriptParameter: {script}, environmentParameter: {input}}))

		want := wrap(script, input)
		if input != "" {
			want[4] = placeholder(len(input), false)
		}
		for _, items := range [][]string{wrap(script, input), {strings.Join(wrap(script, input), "\n")}} {
			got, _ := Redact(fleet.ScriptDocument, map[string][]string{scriptParameter: items})
			if strings.Join(got[scriptParameter], "\n") != strings.Join(want, "\n") {
				t.Errorf("got %q, want %q", got[scriptParameter], want)
			}
		}
	})
}
