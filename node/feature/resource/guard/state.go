package guard

// The guard keeps two things in a file, so that they survive a restart of the agent. One is the change
// that is not verified yet, with the steps that undo it. The other is a list of earlier rollbacks, which
// keeps scheduled runs from repeating a harmful change too often. A change is identified by the digest
// of its Change.ID.

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"fleet/node/lib/private"
)

const (
	guardFile    = "guard.json"
	guardVersion = 1
	maxRollbacks = 256 // how many rollbacks are remembered

	firstBackoff = time.Hour // doubles with each rollback
	maxDoublings = 5
)

// guardState is the content of guardFile.
type guardState struct {
	Version   int            `json:"version"`
	Pending   *pendingChange `json:"pending,omitempty"`
	Rollbacks []rollback     `json:"rollbacks,omitempty"` // oldest first
}

// pendingChange is a change that has not been verified yet.
type pendingChange struct {
	Change  string `json:"change"`
	Subject string `json:"subject"`
	Undo    Undo   `json:"undo"`
}

// rollback remembers a change that was rolled back.
type rollback struct {
	Change string    `json:"change"`
	Reason string    `json:"reason"`
	At     time.Time `json:"at"`
	Cuts   int       `json:"cuts"` // how often it cut the host off
}

// backoff is how long scheduled runs do not try the change again.
func (r rollback) backoff() time.Duration {
	if r.Cuts <= 0 {
		return 0
	}
	return firstBackoff << min(r.Cuts-1, maxDoublings)
}

// checkBackoff fails if it is too early for a scheduled run to try the change again.
func (r rollback) checkBackoff() error {
	since := time.Since(r.At) // negative if the clock was set back
	if since < 0 || since >= r.backoff() {
		return nil
	}
	next := r.At.Add(r.backoff()).UTC().Format(time.RFC3339)
	return fmt.Errorf("rolled back earlier, next attempt after %s: %s", next, r.Reason)
}

// take removes and returns the rollback of a change. Its Reason is "" if there was none.
func (st *guardState) take(change string) rollback {
	i := slices.IndexFunc(st.Rollbacks, func(r rollback) bool { return r.Change == change })
	if i < 0 {
		return rollback{Change: change}
	}
	r := st.Rollbacks[i]
	st.Rollbacks = slices.Delete(st.Rollbacks, i, i+1)
	return r
}

// recallRollback returns the earlier rollback of a change, if there was one. It also moves that to the
// end of the list, so that it is evicted last.
func (st *guardState) recallRollback(change string) (r rollback, found bool) {
	r = st.take(change)
	if r.Reason == "" {
		return r, false
	}
	st.Rollbacks = append(st.Rollbacks, r)
	return r, true
}

// Values for the argument cuts of recordRollback.
const (
	keepBackoff   = 0 // the change was interrupted, and is not known to be harmful
	extendBackoff = 1 // the change cut the host off, or disrupted a service
)

// recordRollback records why the pending change is rolled back, and adds cuts to its count.
func (st *guardState) recordRollback(reason string, cuts int) {
	r := st.take(st.Pending.Change)
	r.Reason = reason
	r.At = time.Now()
	r.Cuts += cuts

	excess := max(0, len(st.Rollbacks)+1-maxRollbacks)
	st.Rollbacks = append(st.Rollbacks[excess:], r)
}

func (g *Guard) load() (*guardState, error) {
	path := g.host.File(guardFile)
	st := &guardState{Version: guardVersion}
	b, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return st, nil
	}
	if err != nil {
		return nil, err
	}

	if err := json.Unmarshal(b, st); err != nil {
		return nil, fmt.Errorf("%s is damaged; remove it to continue: %w", path, err)
	}
	if st.Version != guardVersion {
		return nil, fmt.Errorf("%s has the unsupported version %d", path, st.Version)
	}
	return st, nil
}

func (g *Guard) store(st *guardState) error {
	b, err := json.Marshal(st)
	if err != nil {
		return err
	}
	return private.Replace(g.host.File(guardFile), b, 0o600)
}
