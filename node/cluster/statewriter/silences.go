package statewriter

import (
	"context"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/wire"
	"fleet/node/spec/warning"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const maxSilences = 1000

// silenceWarning stores or ends a silence, together with its audit line. Like the warnings
// themselves, silences are not verified by the other voters.
func (w *Writer) silenceWarning(ctx context.Context, body, proof []byte) ([]byte, error) {
	var s fleet.Silence
	if err := wire.StrictJSON(body, &s); err != nil {
		return nil, fleet.Errorf(fleet.Invalid, "cannot parse the request: %v", err)
	}
	if err := warning.CheckSilence(s, w.cfg.Wall()); err != nil {
		return nil, err
	}
	by, err := w.signer(proof)
	if err != nil {
		return nil, err
	}

	note := entry.Note{At: w.cfg.Now().UnixNano(), Activity: fleet.Activity{
		Kind:     fleet.AuditChange,
		Action:   ops.SilenceWarning.Name,
		Outcome:  fleet.OutcomeSuccess,
		Operator: by.Name,
		Parent:   by.Parent,
		Address:  sourceOf(ctx),
		Target:   s.Code,
		Detail:   map[string]string{"Subject": s.Subject, "Reason": s.Reason, "Until": "ended"},
	}}
	note.SetDetail(fleet.DetailClaimedAddress, clientaddr.From(ctx))
	note.Condition, note.Value = state.SilenceCondition(s)
	if s.Until != 0 {
		note.Detail["Until"] = time.Unix(0, s.Until.Nanos()).UTC().Format(time.RFC3339)
		if err := checkSilenceRoom(w.cfg.FSM.Store(), note.Condition); err != nil {
			return nil, err
		}
	}

	_, err = w.propose(ctx, &entry.Notes{Stamp: note.At, Voter: w.cfg.Self, Notes: []entry.Note{note}})
	return []byte("{}"), err
}

// checkSilenceRoom rejects a new silence if the fleet has too many silences or conditions.
func checkSilenceRoom(store *state.Store, condition string) error {
	if store.Condition(condition) != nil {
		return nil // it replaces an existing one
	}

	active, _ := store.Silences(0)
	if len(active) >= maxSilences || store.Audit().Conditions >= entry.MaxConditions {
		return fleet.Errorf(fleet.TooLarge, "the fleet has no room for more than %d silences", len(active))
	}
	return nil
}
