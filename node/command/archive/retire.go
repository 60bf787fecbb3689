package archive

import (
	"context"
	"time"

	"fleet/node/lib/sleep"
	"fleet/raftfsm/entry"
)

// retireEvery is how often a leader looks for ended commands that have been kept
// long enough; the first time after retireFirst.
const (
	retireEvery = time.Hour
	retireFirst = time.Minute
)

// retire removes them while this host leads: the log's state, and with it every
// snapshot, is bounded. The hosts keep their outputs by a budget of their own.
func (a *Archivist) retire(ctx context.Context) {
	for wait := retireFirst; sleep.For(ctx, wait); wait = retireEvery {
		if a.host.FSM().Store().Features() < entry.KindRetire.Level() {
			continue
		}
		for ctx.Err() == nil {
			e := &entry.Retire{Stamp: a.host.Stamp().UnixNano()}
			if n, _ := a.host.FSM().Try(e).Value.(int); n == 0 {
				break
			}
			answer, err := a.host.Propose(ctx, e)
			if err != nil || answer.Err != nil {
				a.host.Log("archive").Debug("ended commands not removed", "err", err)
				break
			}
			a.host.Log("archive").Info("ended commands removed", "count", answer.Value)
		}
	}
}
