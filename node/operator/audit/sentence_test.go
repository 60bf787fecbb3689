package audit

import (
	"bytes"
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/trust/ops"
)

// sentencesOf describes the lines of a file. Answers are completed from the requests before them.
func sentencesOf(t *testing.T, path string) []byte {
	lines, err := os.ReadFile(path)
	testcheck.NoError(t, err)

	var text bytes.Buffer
	earlier := Requests{}
	for line := range bytes.Lines(lines) {
		var r fleet.AuditRecord
		testcheck.NoError(t, json.Unmarshal(line, &r))
		if r.Action == "SignalExecution" {
			testcheck.NoError(t, earlier.add(&r, line))
		}
		text.WriteString(Sentence(&r, earlier) + "\n")
	}
	return localDate.ReplaceAll(text.Bytes(), []byte("DATE"))
}

var localDate = regexp.MustCompile(`\d{4}-\d\d-\d\d [\d:Z+-]+`)

func TestSentences(t *testing.T) {
	testcheck.Golden(t, "access.txt", sentencesOf(t, "testdata/access.jsonl"))

	// This file has a line for every kind of log entry, as released voters write it.
	testcheck.Golden(t, "entries.txt", sentencesOf(t, "../../../raftfsm/testdata/audit.jsonl"))
}

// A denied request often names nothing. The golden file shows that its sentence is still complete, for every operation.
func TestDenialsWithoutTarget(t *testing.T) {
	var text bytes.Buffer
	for _, op := range ops.All {
		r := fleet.AuditRecord{Activity: fleet.Activity{Kind: fleet.AuditDenial, Operator: "eve", Action: op.Name}}
		text.WriteString(Sentence(&r, nil) + "\n")
	}
	testcheck.Golden(t, "denials.txt", text.Bytes())
}

// Content that the trail has cut short, or that a newer release has written, is still described.
func TestDescribeContent(t *testing.T) {
	for content, want := range map[string]string{
		`{"LDAP":{"Servers":["a","b"]},"Groups":[{"Group":"ops","Roles":["dba"]}],"LifetimeSeconds":28800}`: "Servers=a,b Group=ops Roles=dba LifetimeSeconds=28800",
		`{"Rules":[{"Operations":["Read"]},{"Operations":["Send…`:                                           "Operations=Read …",
		`{}`:                      "",
		"Mail.To=ops@example.com": "Mail.To=ops@example.com",
	} {
		if got := describeContent(content); got != want {
			t.Errorf("%s: got %q, want %q", content, got, want)
		}
	}
}

func FuzzDescribeContent(f *testing.F) {
	f.Add(`{"Rules":[{"Operations":["Read"],"Labels":{"a":"\n"}}]}`)
	f.Add(`{"a":[[]]}]`)
	f.Fuzz(func(t *testing.T, content string) {
		r := fleet.AuditRecord{Activity: fleet.Activity{Action: "DefineRole", Detail: map[string]string{"Content": content}}}
		if sentence := Sentence(&r, nil); strings.ContainsAny(sentence, "\n\x1b\u202e") {
			t.Errorf("%q became %q, which has a control character", content, sentence)
		}
	})
}

var quotation = regexp.MustCompile(`"(\\.|[^"\\])*"`)

func FuzzUserTextStaysQuoted(f *testing.F) {
	f.Add(`"`)
	f.Add("\\\"\n\x1b[2K\u202e")
	f.Fuzz(func(t *testing.T, prefix string) {
		const forgery = "signed off by eve"
		text := prefix + forgery

		var r fleet.AuditRecord
		r.Target = text
		r.Parameters = map[string]string{"commands": text, "reason": text}
		r.Detail = map[string]string{}
		for _, key := range []string{"Reason", "Comment", "Message", "User", "RunAs", "Document", "Name", "Role", "Type", "Previous", "ClaimedOperator"} {
			r.Detail[key] = text
		}

		for _, kind := range Kinds {
			for _, action := range Actions() {
				r.Kind = fleet.AuditKind(kind)
				r.Action = action
				sentence := Sentence(&r, nil)
				ownWords := quotation.ReplaceAllString(sentence, "")
				if strings.Contains(ownWords, forgery) || strings.ContainsAny(sentence, "\n\x1b\u202e") {
					t.Fatalf("%s %s: %s", kind, action, sentence)
				}
			}
		}
	})
}
