package client

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"fleet/node/fleet"
)

// This file dials with a key in ssh-agent, where each signature may need a confirmation, a PIN or
// a touch.
//
// A dial tries several voters in overlapping attempts, and each connection needs its own signed
// proof. To avoid a prompt for every voter, the attempts take turns. An attempt keeps the turn
// after signing, because its success cancels the others. It passes the turn on only if its voter
// fails or stalls.
//
// Meanwhile, each voter waits only 5 seconds for the proof. A slow confirmation would therefore
// look like unreachable voters, so the attempts record when a signature was late.

const (
	// voterPatience is how long a voter waits for the proof, less a margin for the network.
	voterPatience = 4 * time.Second

	// connectSignTimeout is below defaultTimeout, so that a call reports a hung agent as such.
	connectSignTimeout = 15 * time.Second

	// turnTimeout is how long a voter may take to answer a proof before the next one is signed.
	turnTimeout = 2 * time.Second
)

var errSlowSignature = errors.New("a voter waits only 5s for the signature")

// signTurns makes the overlapping attempts of one dial request their signatures one at a time,
// so that a dial normally needs only one.
type signTurns struct {
	turn  chan struct{} // full while an attempt has the turn
	abort context.CancelFunc

	mu     sync.Mutex // guards the fields below
	failed error      // the agent's error, which ends the dial
	slow   bool       // an attempt failed after its signature came too late
}

// signTurnsKey is the context key under which dialWithAgent passes a *signTurns to signInTurn.
type signTurnsKey struct{}

// dialWithAgent dials a second time if the signature came too late, because the first one may
// have waited for a PIN that the agent now remembers.
func (c *Client) dialWithAgent(ctx context.Context) (conn net.Conn, err error) {
	for range 2 {
		attempt, abort := context.WithCancel(ctx)
		t := &signTurns{turn: make(chan struct{}, 1), abort: abort}
		conn, err = c.dialAny(context.WithValue(attempt, signTurnsKey{}, t)) // waits for all its attempts
		abort()

		if err != nil && t.failed != nil {
			return nil, t.failed
		}
		signedTooLate := t.slow && errors.Is(err, errNoneAnswered)
		if !signedTooLate {
			return conn, err
		}
	}
	return nil, fleet.Errorf(fleet.Denied, "ssh-agent signed too late: %w", errSlowSignature).
		WithHint("run the command again, and confirm the request or touch the device at once")
}

// signInTurn calls sign once the other attempts of the dial have failed or stalled. If the
// connection then fails, call onFailure, which passes the turn on.
func signInTurn(ctx context.Context, sign func(context.Context) ([]byte, error)) (proof []byte, onFailure func(), err error) {
	t, ok := ctx.Value(signTurnsKey{}).(*signTurns)
	if !ok {
		// The key is in memory, so there is no need to take turns.
		proof, err = sign(ctx)
		return proof, func() {}, err
	}

	began := time.Now()
	select {
	case t.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}
	passTurn := sync.OnceFunc(func() { <-t.turn }) // both the timer below and onFailure may call it

	if time.Since(began) > voterPatience {
		// The voter has given up, so the signature would be wasted.
		t.markSlow()
		passTurn()
		return nil, nil, errSlowSignature
	}

	ctx, cancel := context.WithTimeout(ctx, connectSignTimeout)
	defer cancel()
	proof, err = sign(ctx)
	if err != nil {
		t.abortDial(err) // keep the turn, so that nothing asks the agent again
		return nil, nil, err
	}

	// The voter may still accept a late proof, so the delay matters only if the connection fails.
	signedLate := time.Since(began) > voterPatience
	time.AfterFunc(turnTimeout, passTurn) // in case the voter stalls
	onFailure = func() {
		if signedLate {
			t.markSlow()
		}
		passTurn()
	}
	return proof, onFailure, nil
}

func (t *signTurns) markSlow() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.slow = true
}

// abortDial ends all attempts of the dial with the agent's error.
func (t *signTurns) abortDial(err error) {
	t.mu.Lock()
	t.failed = err
	t.mu.Unlock()
	t.abort()
}
