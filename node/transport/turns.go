package transport

// When a voter restarts or a network returns, thousands of hosts connect at once. Each handshake
// computes for about a millisecond. If hundreds were runnable together, Raft's heartbeats would
// queue behind them in the Go scheduler, for long enough to cause an election.
//
// So handshakes take turns. One holds a turn only while it computes, and gives it up whenever it
// waits for the network. A slow or silent client therefore delays no other.

import "runtime"

// turns is a semaphore with a token for each handshake that is computing. A nil value has no limit.
type turns chan struct{}

// newTurns leaves one core for the rest of the process, if there are several.
func newTurns() turns {
	return make(turns, max(1, runtime.GOMAXPROCS(0)-1))
}

func (t turns) take() {
	if t != nil {
		t <- struct{}{}
	}
}

func (t turns) release() {
	if t != nil {
		<-t
	}
}
