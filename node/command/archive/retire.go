package archive

import (
	"cmp"
	"context"
	"time"

	"fleet/node/lib/sleep"
	"fleet/raftfsm/entry"
)

// retireEvery is how often the leader looks for finished commands past their retention. The
// first check runs after retireFirst.
const (
	retireEvery = time.Hour
	retireFirst = time.Minute
)

// pruneLoop removes commands past their retention while this host is the leader, which bounds the
// size of the state and its snapshots. Hosts keep command output under a separate size budget.
func (a *Archivist) pruneLoop(ctx context.Context) {
	for wait := retireFirst; sleep.For(ctx, wait); wait = retireEvery {
		for ctx.Err() == nil {
			// A dry run keeps entries that would remove nothing out of the log.
			e := &entry.Retire{Stamp: a.host.Stamp().UnixNano()}
			if n, _ := a.host.FSM().Try(e).Value.(int); n == 0 {
				break
			}

			answer, err := a.host.Propose(ctx, e)
			if err := cmp.Or(err, answer.Err); err != nil {
				a.host.Log("archive").Debug("failed to remove old commands", "err", err)
				break
			}
			a.host.Log("archive").Info("removed old commands", "count", answer.Value)
		}
	}
}
