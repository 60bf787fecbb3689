// Package keyring is a voter's part in the fleet's secret key: it has the private
// half and opens secrets with it, for those whom others have let in; it makes the
// next key when the voters are others, and vouches for one that another made.
//
// What secrets are sealed to must be a key that the quorum has, not one that a
// single voter made up for somebody who asks it. So a voter signs a key only after
// it has opened its own copy and found all older ones in it, and k signatures stand
// with the key in the log, where Apply and every client check them.
//
// The leader makes the next key, or asks a voter that has the older ones: a host
// that has just begun to vote has none. After that it has all. A voter that was
// taken out keeps what it had, and gets no more.
package keyring

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"fleet/node/cluster/audit"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/secrets"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const (
	askTimeout = 5 * time.Second // for the other voters' signatures
	tryEvery   = time.Second     // while there is a key to make
)

// Host is what a voter has.
type Host interface {
	ID() fleet.NodeID
	QuorumKey() identity.PrivateKey
	Store() *state.Store
	Read(ctx context.Context) (*state.Store, error)
	Propose(ctx context.Context, body entry.Body) (raftfsm.Answer, error)
	Stamp() time.Time
	QuorumRPC() *rpc.Client
	OtherVoters() []fleet.NodeID
	Log(component string) *slog.Logger
	Notes() *audit.Notes
}

// Keyring is that of one voter.
type Keyring struct {
	host Host
	note func(fleet.Activity)

	mu     sync.Mutex // guards the rest
	ring   secrets.Ring
	opened *state.SecretKey // that ring is of

	// values are secrets that were opened, by what they are sealed as: many hosts
	// read the same. They go when there are maxOpened, and with the key.
	values map[fleet.Digest][]byte

	received map[fleet.NodeID]fleet.Digest // of the secrets that each host was last sent
}

const maxOpened = 2000

// New makes a keyring.
func New(host Host) *Keyring {
	return &Keyring{host: host, note: func(a fleet.Activity) { host.Notes().Add(a) }, received: map[fleet.NodeID]fleet.Digest{}}
}

// Run waits for the end: a keyring answers, and leads.
func (k *Keyring) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Answer takes the leader's questions, and those of hosts.
func (k *Keyring) Answer(s *rpc.Server) {
	rpc.MethodSecretKey.Handle(s, k.asked)
	rpc.MethodGranted.Handle(s, k.granted)
}

func (k *Keyring) ask(ctx context.Context, voter fleet.NodeID, made []byte) (*identity.SignedSecretKey, error) {
	resp, err := rpc.MethodSecretKey.Call(ctx, k.host.QuorumRPC(), rpc.QuorumHost(voter), &rpc.SecretKeyMessage{Key: made})
	if err != nil {
		return nil, err
	}
	return identity.ParseSecretKey(resp.Key)
}

// current is the decided key, with what this voter has of it. Before the first key
// all is zero.
func (k *Keyring) current() (*identity.SignedSecretKey, secrets.Ring, error) {
	row := k.host.Store().SecretKey()
	if row == nil {
		return &identity.SignedSecretKey{}, secrets.Ring{}, nil
	}
	signed, err := identity.ParseSecretKey(row.Signed)
	if err != nil {
		return nil, secrets.Ring{}, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.opened == row {
		return signed, k.ring, nil
	}
	ring, err := secrets.OpenRing(&signed.SecretKey, k.host.QuorumKey())
	if err != nil {
		return signed, ring, err
	}
	k.ring, k.opened, k.values = ring, row, map[fleet.Digest][]byte{}
	return signed, ring, nil
}

// Open opens the secret of a parameter. Who may read it was decided before.
func (k *Keyring) Open(name string, sealed []byte) ([]byte, error) {
	_, ring, err := k.current()
	if err != nil {
		return nil, err
	}
	id := fleet.Sum(slices.Concat([]byte(name+"\x00"), sealed))
	k.mu.Lock()
	value, there := k.values[id]
	k.mu.Unlock()
	if there {
		return value, nil
	}
	if value, err = ring.Open(k.host.Store().Fleet().ID, name, sealed); err != nil {
		return nil, err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.values) >= maxOpened {
		clear(k.values)
	}
	k.values[id] = value
	return value, nil
}

// make makes the key after the decided one and signs it.
func (k *Keyring) make() (*identity.SignedSecretKey, error) {
	last, ring, err := k.current()
	if err != nil {
		return nil, err
	}
	store := k.host.Store()
	next, err := secrets.Next(ring, last.N+1, store.Trust(), store.RootKey())
	if err != nil {
		return nil, err
	}
	return identity.SignSecretKey(next, k.host.QuorumKey()), nil
}

// vouch signs a key that another voter made, if it is what this one would take.
func (k *Keyring) vouch(made *identity.SignedSecretKey) (*identity.SignedSecretKey, error) {
	last, have, err := k.current()
	if last == nil {
		return nil, err
	}
	if made.N != last.N+1 || made.Fleet != k.host.Store().Fleet().ID || !made.For(k.host.Store().Trust()) {
		return nil, fleet.Errorf(fleet.Conflict, "secret key %d is not the one that is due after %d for the voters as they are", made.N, last.N)
	}
	ring, err := secrets.OpenRing(&made.SecretKey, k.host.QuorumKey())
	if err != nil {
		return nil, err
	}
	if !ring.Covers(have) { // nothing is covered always: a new voter has no older keys
		return nil, fleet.Errorf(fleet.Denied, "secret key %d comes without older ones: what was sealed to them would be lost", made.N)
	}
	return identity.SignSecretKey(made.SecretKey, k.host.QuorumKey()), nil
}

// asked is the leader's question to this voter: for a key when it brings none, else
// for a signature.
func (k *Keyring) asked(ctx context.Context, _ identity.Peer, req *rpc.SecretKeyMessage) (*rpc.SecretKeyMessage, error) {
	if _, err := k.host.Read(ctx); err != nil { // the voters may have changed just now
		return nil, err
	}
	signed, err := k.answer(req.Key)
	if err != nil {
		return nil, err
	}
	return &rpc.SecretKeyMessage{Key: signed.Encode()}, nil
}

func (k *Keyring) answer(made []byte) (*identity.SignedSecretKey, error) {
	if len(made) == 0 {
		return k.make()
	}
	asked, err := identity.ParseSecretKey(made)
	if err != nil {
		return nil, err
	}
	return k.vouch(asked)
}

// Next makes the next key and decides it, on the leader.
func (k *Keyring) Next(ctx context.Context) (*state.SecretKey, error) {
	asking, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	root := k.host.Store().Trust().Succession.Changes()
	made, err := k.make()
	if err != nil {
		made, err = k.made(asking, err)
	}
	if err != nil {
		return nil, err
	}
	k.collect(asking, made)
	answer, err := k.host.Propose(ctx, &entry.SecretKey{Stamp: k.host.Stamp().UnixNano(), Key: made.Encode(), Root: root})
	if err = errors.Join(err, answer.Err); err != nil {
		return nil, err
	}
	k.log().Info("secret key made", "number", made.N, "voters", len(made.Voters))
	return answer.Value.(*state.SecretKey), nil
}

// made is a key that another voter made, since this one cannot.
func (k *Keyring) made(ctx context.Context, why error) (*identity.SignedSecretKey, error) {
	failures := []error{why}
	for _, voter := range k.host.OtherVoters() {
		made, err := k.ask(ctx, voter, nil)
		if err == nil {
			_, err = k.vouch(made)
		}
		if err == nil {
			made.Sign(k.host.QuorumKey())
			return made, nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", voter, err))
	}
	return nil, fleet.Errorf(fleet.Unavailable, "no voter provided the older secret keys: %w", errors.Join(failures...))
}

// collect adds the signatures of the voters that answer in time.
func (k *Keyring) collect(ctx context.Context, made *identity.SignedSecretKey) {
	trust, asking := k.host.Store().Trust(), made.Encode()
	answers := make(chan *identity.SignedSecretKey, len(trust.Voters))
	var wg sync.WaitGroup
	for _, v := range trust.Voters {
		if made.SignedBy(v.Key) {
			continue
		}
		wg.Go(func() {
			theirs, err := k.ask(ctx, v.Node, asking)
			if err == nil && (!bytes.Equal(theirs.Payload, made.Payload) || len(theirs.Signatures) != 1 || !theirs.SignedBy(v.Key)) {
				err = errors.New("it vouches for another")
			}
			if err != nil {
				k.log().Warn("voter does not vouch for the secret key", "peer", v.Node, "err", err)
				return
			}
			answers <- theirs
		})
	}
	wg.Wait()
	close(answers)
	for theirs := range answers {
		made.Signatures = append(made.Signatures, theirs.Signatures...)
	}
}

func (k *Keyring) log() *slog.Logger { return k.host.Log("keyring") }

// Lead makes a key whenever the voters are not those that the last one is for,
// while this host leads.
func (k *Keyring) Lead(ctx context.Context) {
	said := ""
	for {
		store := k.host.Store()
		changed := store.WatchTrust()
		var again <-chan time.Time
		if store.Features() >= entry.KindSecretKey.Level() && store.SecretKeyDue() {
			_, err := k.Next(ctx)
			if err != nil && ctx.Err() == nil {
				if err.Error() != said {
					k.log().Warn("no new secret key", "err", err)
				}
				said = err.Error()
			}
			again = time.After(tryEvery)
		} else if store.SecretKey() == nil {
			again = time.After(tryEvery)
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-store.Abandoned():
		case <-again:
		}
	}
}
