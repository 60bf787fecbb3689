package auditapi

// An export cannot be redacted, because its lines must match their hashes. So one that has unsealed
// input is a read of secrets.

import (
	"context"
	"time"

	"fleet/node/api/apicall"
	"fleet/node/fleet"
	"fleet/node/protocol/auditformat"
	"fleet/node/spec/policy"
	"fleet/node/trust/ops"
	"fleet/raftfsm/state"
)

// unsealedLines describes the lines of an export that have unsealed input.
type unsealedLines struct {
	count    int
	span     fleet.AuditRange // from the first to the last of them
	lastTime string
}

func (h *Handlers) findUnsealed(ctx context.Context, lines fleet.AuditRange) (found unsealedLines, _ error) {
	err := h.Trail.Read(ctx, lines.First, lines.Last, func(seq uint64, line []byte) error {
		if _, has := auditformat.Redact(line); !has {
			return nil
		}
		if found.count == 0 {
			found.span.First = seq
		}
		found.count++
		found.span.Last = seq
		found.lastTime = h.Trail.TimeOf(seq, line)
		return nil
	})
	return found, err
}

// secrets returns the name under which a read of the lines is audited, or none if there are none.
func (u unsealedLines) secrets() []string {
	if u.count == 0 {
		return nil
	}
	return []string{"the input of commands in audit lines " + u.span.String()}
}

// authorize denies the lines to a caller who may not read all secrets.
func (u unsealedLines) authorize(c *apicall.Call, store *state.Store) error {
	sc, err := c.ScopeIn(store) // the stream's heartbeat replaces c.Scope
	if err != nil {
		return err
	}
	if u.count == 0 || sc.May.Unlimited(ops.GetSecrets.Name) {
		return nil
	}

	last, _ := time.Parse(fleet.AuditTimeLayout, u.lastTime) // the state machine formatted it
	after := last.Add(time.Millisecond).Format(fleet.AuditTimeLayout)
	return policy.Denied("operator %q may not export this period, which has commands with unencrypted stdin or variables: "+
		"that requires GetSecrets without limits", sc.By.Name).
		WithHint("export the lines after the last such command with: fleet audit export --since %s", after)
}
