package api

import (
	"encoding/json"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/operator/run"
	"fleet/node/spec/unsealed"
	"fleet/node/ssm"
)

const (
	clearStdin    = "aHVudGVyMg==" // as it is in the script
	clearVariable = "swordfish"
)

// sendUnsealed stores a command with input as release 0.6.0 sent it, and adds its audit lines.
func (w *eventTeams) sendUnsealed() {
	parameters := wire.StringMap{
		"commands": {
			`set -e; cat >"$0.run" <<'END'`, "cat >tls.key", "END",
			`chmod 700 "$0.run"; base64 -d >"$0.in" <<'END'`, clearStdin, "END", `exec /bin/sh "$0.run" <"$0.in"`,
		},
		"environment": {"DB=" + clearVariable},
	}
	w.putCommand(noSuchCommand, map[int]fleet.InvocationState{web1: fleet.Success}, func(c *fleet.Command) {
		c.DocumentName, c.Parameters = "Fleet-RunShellScript", wire.MustMarshal(parameters)
	})
	w.line(scriptRecord(fleet.AuditChange, "SendCommand", parameters), web1)
	w.line(scriptRecord(fleet.AuditEvent, fleet.ActionEndCommand, nil))
}

func scriptRecord(kind fleet.AuditKind, action string, parameters map[string][]string) fleet.AuditRecord {
	a := fleet.Activity{
		Kind: kind, Action: action, Outcome: fleet.OutcomeSuccess, Operator: "root@host1", Target: uuid(noSuchCommand),
		Detail: map[string]string{"Document": "Fleet-RunShellScript"}, Parameters: map[string]string{},
	}
	for name, items := range parameters {
		a.Parameters[name] = strings.Join(items, "\n")
	}
	return fleet.AuditRecord{Activity: a}
}

func (f *fixture) searchAudit(req fleet.ListAuditRequest) (text string) {
	f.t.Helper()
	result, err := f.client().ListAudit(f.t.Context(), req, func(line []byte) error {
		text += string(line) + "\n"
		return nil
	})
	testcheck.NoError(f.t, err)
	if result.Damaged != 0 {
		f.t.Errorf("line %d is reported as damaged", result.Damaged)
	}
	return text
}

func (f *fixture) unsealedCommand(req ssm.ListCommandsRequest) ssm.Command {
	f.t.Helper()
	req.Filters = []ssm.CommandFilter{{Key: "DocumentName", Value: "Fleet-RunShellScript"}}
	var result ssm.ListCommandsResult
	mustCall(f.t, f.client(), "ListCommands", req, &result)
	return result.Commands[0]
}

func hasClearInput(v any) bool {
	text, _ := json.Marshal(v)
	return strings.Contains(string(text), clearStdin) || strings.Contains(string(text), clearVariable)
}

func TestUnsealedInputIsRedacted(t *testing.T) {
	w := newEventTeams(t)
	w.sendUnsealed()
	viewer := w.addOperator("auditor", "viewer")

	changes, _ := viewer.listEvents(fleet.ListEventsRequest{})
	records, _ := w.listEvents(fleet.ListEventsRequest{On: []string{"audit"}})
	if len(changes) != 2 || len(records) != 1 {
		t.Fatalf("got %d events and %d audit events, want 2 and 1", len(changes), len(records))
	}
	for name, read := range map[string]any{
		"the trail":         viewer.searchAudit(fleet.ListAuditRequest{}),
		"a search for it":   w.searchAudit(fleet.ListAuditRequest{Text: "(redacted: ", Limit: 1}),
		"the last event":    changes[0],
		"the first event":   changes[1],
		"an audit sink":     records[0],
		"a list":            viewer.unsealedCommand(ssm.ListCommandsRequest{}),
		"the whole command": viewer.unsealedCommand(ssm.ListCommandsRequest{CommandId: uuid(noSuchCommand)}),
	} {
		text, _ := json.Marshal(read)
		for _, want := range []string{"tls.key", "(redacted: 7 bytes)", "DB=(redacted: 9 bytes)", unsealed.RedactedParameter} {
			if hasClearInput(read) || !strings.Contains(string(text), want) {
				t.Errorf("%s has the input, or lacks %q: %s", name, want, text)
			}
		}
	}

	for _, guess := range []string{clearVariable, clearStdin[:4]} {
		if found := viewer.searchAudit(fleet.ListAuditRequest{Text: guess, Limit: 5}); found != "" {
			t.Errorf("a search confirms %q: %s", guess, found)
		}
	}
}

func TestWhoSeesUnsealedCommands(t *testing.T) {
	w := newEventTeams(t)
	w.sendUnsealed()
	all, one := ssm.ListCommandsRequest{}, ssm.ListCommandsRequest{CommandId: uuid(noSuchCommand)}
	w.putRole("secrets", fleet.AccessRule{Operations: []string{"GetSecrets"}})
	admin, viewer := w.addOperator("ada", "viewer", "secrets"), w.addOperator("auditor", "viewer")

	own := w.unsealedCommand(all)
	if !hasClearInput(own) || own.Parameters[unsealed.ShownParameter] == nil {
		t.Errorf("the sender got %q", own.Parameters)
	}
	if hasClearInput(admin.unsealedCommand(all)) || len(w.notes.take()) > 0 {
		t.Error("a list has the input of someone else, or was audited")
	}
	if !hasClearInput(admin.unsealedCommand(one)) {
		t.Error("GetSecrets does not show the input")
	}
	if a := w.notes.one(t, "reading the input"); a.Action != "GetSecrets" || a.Operator != "ada" {
		t.Errorf("got %+v", a)
	}

	_, _, err := run.Again(t.Context(), viewer.client(), viewer.unsealedCommand(one), nil, run.Rerun{})
	testcheck.Error(t, err, fleet.Denied, "you may not read its input: stdin, DB")
}

func TestPlainVariablesAreShown(t *testing.T) {
	w := newEventTeams(t)
	plain := map[string][]string{"commands": {"locale"}, "environment": {"LANG=C"}}
	unsealed.MarkPlain("Fleet-RunShellScript", plain)
	w.line(scriptRecord(fleet.AuditChange, "SendCommand", plain), web1)

	found := w.addOperator("auditor", "viewer").searchAudit(fleet.ListAuditRequest{Text: "LANG=C"})
	if found == "" || strings.Contains(found, "redacted") {
		t.Errorf("got %q", found)
	}
}
