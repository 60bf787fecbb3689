package gateway

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"fleet/node/gateway/awserr"
	"fleet/node/gateway/fields"
	"fleet/node/gateway/model"
	"fleet/node/lib/testcheck"
)

// idle is a gateway that serves nothing. The tests only read its table of operations.
var idle = newServer(context.Background(), Config{})

func TestTableMatchesModel(t *testing.T) {
	for name, modelled := range model.SSM().Operations {
		if served := idle.operations()[name] != nil; served != (modelled != nil) {
			t.Fatalf("%s: served is %v; scripts/ssmmodel/operations.txt must list exactly the served operations", name, served)
		}
	}
}

// TestSupportTable generates the part of the manual that lists the operations (-update).
func TestSupportTable(t *testing.T) {
	testcheck.Generated(t, "../../docs/reference/aws-operations.md", supportTable())
}

func supportTable() string {
	var out strings.Builder
	warnings := map[string]fields.Warning{}
	for _, a := range idle.areas() {
		fmt.Fprintf(&out, "\n## %s\n\n| Operation | Differences from SSM |\n|---|---|\n", a.title)
		for _, op := range a.operations {
			support := fields.Of(op.Name)
			maps.Copy(warnings, support.Warned)

			warned := slices.Sorted(maps.Keys(support.Warned))
			note := op.Note + codeList("No effect", warned) + codeList("Rejected", support.Rejected)
			fmt.Fprintf(&out, "| `%s` | %s |\n", op.Name, strings.TrimSpace(note))
		}
	}

	out.WriteString("\n## Fields without effect\n\n")
	for _, path := range slices.Sorted(maps.Keys(warnings)) {
		warning := warnings[path]
		fmt.Fprintf(&out, "- `%s`: %s.%s\n", path, warning.Reason, codeList("No warning for", warning.Except))
	}
	return out.String()
}

// codeList returns a sentence that lists names in Markdown, or "" if there are none.
func codeList(label string, names []string) string {
	if len(names) == 0 {
		return ""
	}
	return " " + label + ": `" + strings.Join(names, "`, `") + "`."
}

func TestRejectedField(t *testing.T) {
	_, err := idle.operations()["DeleteDocument"].Validate([]byte(`{"Name":"abc","DocumentVersion":"1"}`))
	wantText(t, fmt.Sprint(err), "fleet does not support the field DocumentVersion of DeleteDocument")
}

func TestValidate(t *testing.T) {
	op := idle.operations()["PutParameter"]
	const must = " failed to satisfy constraint: Member must "
	for members, want := range map[string]string{
		`"Value":"secret"`: "",
		`"Value":"secret","Policies":null,"Description":"","Tags":[{"Key":"é","Value":""}]`: "",
		`"Value":null`:                     "ValidationException 1 validation error detected: Value at 'value'" + must + "not be null",
		`"Value":"secret","Tier":"Secret"`: "ValidationException 1 validation error detected: Value at 'tier'" + must + "satisfy enum value set: [Standard, Advanced, Intelligent-Tiering]",
		`"Value":"secret","Tags":[null,{"Key":"","Value":""}]`: "ValidationException 2 validation errors detected: Value at 'tags.1.member'" + must +
			"not be null; Value at 'tags.2.member.key'" + must + "have length greater than or equal to 1",
		`"Value":"secret","Tags":[{"Key":"a\nb","Value":""}]`: "ValidationException 1 validation error detected: Value at 'tags.1.member.key'" + must +
			`satisfy regular expression pattern: ^([\p{L}\p{Z}\p{N}_.:/=+\-@]*)$`,
		`"Value":"secret","value":"x"`:        `ValidationException fleet does not support the field "value"`,
		`"Value":"secret","Overwrite":"true"`: "SerializationException the value at 'overwrite' is not a valid boolean",
		`"Value":secret`:                      "SerializationException the request is not a JSON object",
	} {
		got := ""
		if _, err := op.Validate([]byte(`{"Name":"a",` + members + `}`)); err != nil {
			code, message := awserr.Describe(err)
			got = code + " " + message
		}
		if got != want {
			t.Errorf("%s:\n got %s\nwant %s", members, got, want)
		}
	}
}

func FuzzValidate(f *testing.F) {
	f.Add("SendCommand", `{"DocumentName":"AWS-RunShellScript","Targets":[{"Key":"tag:a","Values":["b"]}],"Parameters":{"":[null]},"TimeoutSeconds":1e3}`)
	f.Add("CreateActivation", `{"IamRole":"r","ExpirationDate":1e300,"":1}`)
	f.Fuzz(func(t *testing.T, name, body string) {
		if op := idle.operations()[name]; op != nil {
			if _, err := op.Validate([]byte(body)); err != nil {
				if code, _ := awserr.Describe(err); code != "ValidationException" && code != awserr.Serialization {
					t.Errorf("%v has the code %s", err, code)
				}
			}
		}
	})
}
