package apps

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/secrets"
)

const (
	// fresh is for how long an answer of a voter counts for those who read after it:
	// an application that starts reads twenty parameters, and a voter is asked once.
	fresh = 100 * time.Millisecond

	// patience is how long a reader waits for a voter, before what this host knows
	// has to do; for respite after that no application waits.
	patience = 2 * time.Second
	respite  = 10 * time.Second

	// firstPatience is the same on a host that knows nothing yet, so that its
	// applications start. It asks again and again, with pauses that grow: of thousands
	// of hosts that start at once a voter takes some hundreds at a time.
	firstPatience = 9 * time.Second
	firstPause    = 50 * time.Millisecond

	// MaxAge is how long the values of the last answer are given out while no voter
	// answers.
	MaxAge = 72 * time.Hour

	keptEvery = 10 * time.Minute // the time of the last answer is written down so often
	maxKept   = 64 << 20
)

// kept is what a host has of the parameters that grants give it, as it is written.
type kept struct {
	Version uint8               `msgpack:"v"`
	At      int64               `msgpack:"a"` // when a voter said last that it is so, by this host's clock
	Granted rpc.GrantedResponse `msgpack:"g"`
}

// copied is the last answer of a voter. It is in memory, and on disk sealed for this
// host's key, so that a file that is copied alone opens for nobody.
type copied struct {
	host Host

	mu     sync.Mutex // guards the rest
	now    *kept      // nil for nothing
	saved  time.Time
	failed time.Time     // when no voter answered last; zero after an answer
	under  chan struct{} // closed when the question ends that is under way; nil without one
	began  time.Time     // when the last question that was answered began
	paused bool          // see rpc.GrantedResponse
}

func (c *copied) file() string { return c.host.File("parameters.sealed") }

// load reads what is on disk. What cannot be opened counts for nothing.
func (c *copied) load() error {
	b, err := os.ReadFile(c.file())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil && len(b) > maxKept {
		err = errors.New("it is too large")
	}
	var k kept
	if err == nil {
		b, err = secrets.OpenFile(b, c.host.Key())
	}
	if err == nil {
		err = wire.UnmarshalStrict(b, &k)
	}
	if err == nil && k.Version != 1 {
		err = fmt.Errorf("unsupported version %d", k.Version)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("last known parameters in %s: %w", c.file(), err), os.Remove(c.file()))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = &k
	return nil
}

// saveLocked writes down what there is.
func (c *copied) saveLocked() error {
	if c.now == nil || len(c.now.Granted.Grants) == 0 {
		if err := os.Remove(c.file()); !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	b, err := secrets.SealFile(wire.MustMarshal(c.now), c.host.Key().Public())
	if err != nil {
		return err
	}
	if err := private.Replace(c.file(), b, 0o600); err != nil {
		return err
	}
	c.saved = c.host.Now()
	return nil
}

// get gives what a voter says now, or said last while none answers, and how old that
// is then. With anew nothing counts that was asked before.
func (c *copied) get(ctx context.Context, anew bool) (_ *kept, age time.Duration, err error) {
	if c.host.Left() {
		return nil, 0, errors.Join(fleet.Errorf(fleet.Denied, "this host is no longer a member of the fleet"), c.forget())
	}
	asked := c.host.Now()
	answeredSince, failedSince := asked.Add(-fresh), asked.Add(-respite)
	if anew {
		answeredSince, failedSince = asked, asked
	}
	for {
		c.mu.Lock()
		if !c.began.Before(answeredSince) {
			defer c.mu.Unlock()
			return c.now, 0, nil
		}
		if c.under == nil {
			c.under = make(chan struct{})
			go c.ask(c.under) // it has a bound of its own
		}
		if !c.failed.Before(asked) || c.now != nil && !c.failed.Before(failedSince) {
			defer c.mu.Unlock()
			return c.oldLocked()
		}
		under := c.under
		c.mu.Unlock()
		select {
		case <-under:
		case <-ctx.Done():
			return nil, 0, context.Cause(ctx)
		}
	}
}

func (c *copied) forget() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = nil
	return c.saveLocked()
}

func (c *copied) oldLocked() (*kept, time.Duration, error) {
	if c.now == nil {
		return nil, 0, fleet.Errorf(fleet.Unavailable, "no voter is reachable, and this host has no cached parameters")
	}
	age := c.host.Now().Sub(time.Unix(0, c.now.At))
	if age < 0 || age > MaxAge {
		return nil, 0, fleet.Errorf(fleet.Unavailable, "no voter is reachable, and the cached parameters are older than %s", MaxAge)
	}
	return c.now, age, nil
}

// ask asks the voters.
func (c *copied) ask(done chan struct{}) {
	began := c.host.Now()
	c.mu.Lock()
	req, wait := &rpc.GrantedRequest{}, firstPatience
	if c.now != nil {
		req.Held, req.Since, wait = c.now.Granted.Digest, c.now.At, patience
	}
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), wait)
	defer cancel()
	resp, err := c.askVoters(ctx, req, wait)
	for pause := firstPause; wait == firstPatience && fleet.KindOf(err) == fleet.Unavailable && ctx.Err() == nil; pause *= 2 {
		select {
		case <-ctx.Done():
		case <-time.After(pause/2 + rand.N(pause)):
			resp, err = c.askVoters(ctx, req, wait)
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	defer close(done)
	c.under = nil
	switch {
	case fleet.KindOf(err) == fleet.Denied: // the host is of the fleet no more
		c.now, c.began, c.failed = nil, began, time.Time{}
		err = c.saveLocked()
	case err != nil:
		if c.failed.IsZero() {
			c.host.Log("apps").Warn("parameters are those that were known last: no voter answers", "err", err)
		}
		c.failed = c.host.Now()
		return
	default:
		c.began, c.failed, c.paused = began, time.Time{}, resp.Paused
		same := c.now != nil && resp.Digest == c.now.Granted.Digest
		if same {
			resp = &c.now.Granted
		} else if resp.Paused {
			resp = merged(cmp.Or(c.now, new(kept)).Granted, resp)
		}
		c.now = &kept{1, began.UnixNano(), *resp}
		if same && c.host.Now().Sub(c.saved) < keptEvery {
			return
		}
		err = c.saveLocked()
	}
	if err != nil {
		c.host.Log("apps").Warn("last known parameters not written down", "err", err)
	}
}

func (c *copied) askVoters(ctx context.Context, req *rpc.GrantedRequest, wait time.Duration) (*rpc.GrantedResponse, error) {
	resp, err := rpc.CallAnyVoter(ctx, rpc.MethodGranted, c.host.RPC(), c.host.Voters(), wait/2, req)
	if err != nil && fleet.KindOf(err) != fleet.Denied {
		err = fleet.Errorf(fleet.Unavailable, "no voter is reachable: %w", err)
	}
	return resp, err
}

// may reports whether a grant lets an account read a name. The names of the accounts
// are looked up by same.
func (k *kept) may(name string, same func(user string) bool) bool {
	return k != nil && slices.ContainsFunc(k.Granted.Grants, func(g rpc.GrantedPath) bool {
		return fleet.Covers(g.Path, name) && (same("root") || slices.ContainsFunc(g.Users, same))
	})
}

// find finds a parameter; nil if there is none.
func (k *kept) find(name string) *rpc.GrantedParameter {
	all := k.Granted.Parameters
	i, found := slices.BinarySearchFunc(all, name, func(p rpc.GrantedParameter, name string) int { return strings.Compare(p.Name, name) })
	if !found {
		return nil
	}
	return &all[i]
}

// some reports whether grants give this host anything.
func (c *copied) some() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now != nil && len(c.now.Granted.Grants) > 0
}

// Secret is a version of a parameter for a command: who ordered that has root's
// rights here.
func (d *Apps) Secret(ctx context.Context, name string, version uint32) (string, error) {
	value, err := d.secret(ctx, name, version, false)
	if kind := fleet.KindOf(err); kind == fleet.Denied || kind == fleet.NotFound { // grant and version may be as young as the command
		return d.secret(ctx, name, version, true)
	}
	return value, err
}

func (d *Apps) secret(ctx context.Context, name string, version uint32, anew bool) (string, error) {
	has, age, err := d.copied.get(ctx, anew)
	if err == nil {
		has, err = d.copied.unpaused(ctx, has)
	}
	if err != nil {
		return "", err
	}
	if !has.may(name, func(user string) bool { return user == "root" }) {
		return "", fleet.Errorf(fleet.Denied, "no grant lets this host read %s%s", name, d.noteDenial(age)).
			WithHint("to create a grant: fleet param grant put %s --label KEY=VALUE", name)
	}
	if p := has.find(name); p != nil {
		for i := range p.Versions {
			if p.Versions[i].N == version {
				return string(p.Versions[i].Value), nil
			}
		}
	}
	return "", fleet.Errorf(fleet.NotFound, "this host knows no version %d of %s", version, name)
}
