package enrollment

// A recovery can also move fleet time back to this host's clock. Package timereset explains why
// it has to be a recovery.

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"fleet/raftfsm"
	"fleet/raftfsm/timereset"
)

// planTimeReset returns the statement to sign, and adds its effects to summary.
func (o *RecoverOptions) planTimeReset(state *raftfsm.FSM, summary *Recoverable) (reset *timereset.Reset, err error) {
	// Fleet time has run on since the last entry, and more may have expired meanwhile.
	var sinceLastEntry time.Duration
	if !summary.Written.IsZero() {
		sinceLastEntry = max(o.Now().Sub(summary.Written), 0)
	}

	reset, summary.TimeReset, err = state.PlanTimeReset(summary.Epoch, o.Now(), sinceLastEntry)
	return reset, err
}

// signTimeReset signs a reset, and tries it on state, so that a failure leaves the host unchanged.
func (o *RecoverOptions) signTimeReset(ctx context.Context, state *raftfsm.FSM, reset *timereset.Reset) ([]byte, error) {
	signed, err := reset.Sign(ctx, o.Root)
	if err != nil {
		return nil, err
	}
	return signed, state.ResetTime(signed)
}

// describeTimeReset adds a reset to the details of the recovery's audit line.
func describeTimeReset(detail map[string]string, effects *raftfsm.TimeResetEffects) {
	detail["TimeResetFrom"] = utcText(effects.From)
	detail["EndedLeases"] = fmt.Sprint(len(effects.Leases))
	detail["RevokedActivations"] = fmt.Sprint(len(effects.Activations))
	detail["DeletedCommands"] = fmt.Sprint(effects.Commands)
}

// resettingFSM resets the time just before the recovery's own entry, which thus has the new time.
// Raft then stores both in one snapshot.
type resettingFSM struct {
	*raftfsm.FSM
	signed []byte
	before uint64 // the index of the recovery's entry
	err    error
}

func (f *resettingFSM) Apply(log *raft.Log) any {
	if log.Index == f.before {
		if f.err = f.ResetTime(f.signed); f.err != nil {
			return nil
		}
	}
	return f.FSM.Apply(log)
}

// Snapshot fails if the reset did, which ends the recovery before it has stored anything.
func (f *resettingFSM) Snapshot() (raft.FSMSnapshot, error) {
	if f.err != nil {
		return nil, f.err
	}
	return f.FSM.Snapshot()
}
