package auditapi

// The reason of a result can quote output, and so can the parameters of a runbook's command. A listing
// hides those from a caller who may not read that output. An export cannot, so it is denied instead.

import (
	"bytes"
	"context"
	"encoding/json"

	"fleet/node/api/apicall"
	"fleet/node/api/scope"
	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// hideOutput returns a line as the caller may read it, and whether that differs from the line.
func hideOutput(sc *scope.Scope, line []byte) (_ []byte, changed bool) {
	// Most lines need not be decoded.
	mayQuote := bytes.Contains(line, []byte(`"Reason":`)) || bytes.Contains(line, []byte(`"Execution":`))
	if sc.ReadsAllOutput() || !mayQuote {
		return line, false
	}

	var r fleet.AuditRecord
	if json.Unmarshal(line, &r) != nil || !sc.HideOutput(&r) {
		return line, false
	}
	return auditformat.EncodeRedacted(&r), true
}

// checkExportedOutput denies an export of lines that can quote output that the caller may not read.
func (h *Handlers) checkExportedOutput(ctx context.Context, c *apicall.Call, store *state.Store, lines fleet.AuditRange) error {
	sc, err := c.ScopeIn(store) // the stream's heartbeat replaces c.Scope
	if err != nil || sc.ReadsAllOutput() {
		return err
	}

	return h.Trail.Read(ctx, lines.First, lines.Last, func(seq uint64, line []byte) error {
		if _, hidden := hideOutput(sc, line); !hidden {
			return nil
		}
		return policy.Denied("operator %q may not export this period, because line %d can quote output: that requires the role auditor",
			sc.By.Name, seq).WithHint("list the lines without output: fleet audit ls -o json")
	})
}
