// Package keyring manages the fleet's secret key on a voter. It holds the private half and
// decrypts secrets for callers that are already authorized. It generates a new key when the
// voters change, and co-signs keys that other voters generate.
//
// Secrets must be encrypted to a key that the quorum holds, not to one that a single voter
// forged. A voter therefore signs a key only after decrypting its own copy and finding all
// older keys in it. The key is committed with the required number of voters' signatures, which
// Apply and every client verify.
//
// The leader generates the next key, which must include the older ones. If the leader is a new
// voter and lacks those, another voter generates the key instead. A removed voter keeps the keys
// that it had, but receives no new ones.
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
	tryEvery   = time.Second     // retry interval while a new key is due
)

// Host is the voter that a Keyring runs on.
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

// Keyring holds one voter's copy of the secret keys.
type Keyring struct {
	host Host
	note func(fleet.Activity)

	mu     sync.Mutex // guards the rest
	ring   secrets.Ring
	opened *state.SecretKey // the row that ring was decrypted from

	// values caches decrypted secrets by the digest of name and ciphertext, because many hosts
	// read the same ones. It is cleared at maxOpened entries, and when the key changes.
	values map[fleet.Digest][]byte

	received map[fleet.NodeID]fleet.Digest // digest of the secrets that each host was last sent
}

const maxOpened = 2000

// New returns the keyring of a voter.
func New(host Host) *Keyring {
	return &Keyring{host: host, note: func(a fleet.Activity) { host.Notes().Add(a) }, received: map[fleet.NodeID]fleet.Digest{}}
}

// Run waits until ctx is done. All work happens in the RPC handlers and in Lead.
func (k *Keyring) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Answer registers the RPC handlers for the leader and for hosts.
func (k *Keyring) Answer(s *rpc.Server) {
	rpc.MethodSecretKey.Handle(s, k.handleSecretKey)
	rpc.MethodGranted.Handle(s, k.answerGranted)
	rpc.MethodInputKey.Handle(s, k.answerInputKey)
}

// ask asks a voter to sign the encoded key made or, if made is nil, to generate the next key.
func (k *Keyring) ask(ctx context.Context, voter fleet.NodeID, made []byte) (*identity.SignedSecretKey, error) {
	resp, err := rpc.MethodSecretKey.Call(ctx, k.host.QuorumRPC(), rpc.QuorumHost(voter), &rpc.SecretKeyMessage{Key: made})
	if err != nil {
		return nil, err
	}
	return identity.ParseSecretKey(resp.Key)
}

// current returns the committed key and this voter's private keys. Both are zero before the first key.
// If only decryption fails, as on a new voter, the committed key is returned along with the error.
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
	k.ring = ring
	k.opened = row
	k.values = map[fleet.Digest][]byte{}
	return signed, ring, nil
}

// Open decrypts a secret parameter. The caller must have checked permissions.
func (k *Keyring) Open(name string, sealed []byte) ([]byte, error) {
	_, ring, err := k.current()
	if err != nil {
		return nil, err
	}

	id := fleet.Sum(slices.Concat([]byte(name+"\x00"), sealed))
	k.mu.Lock()
	value, cached := k.values[id]
	k.mu.Unlock()
	if cached {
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

// generate creates and signs the successor of the committed key.
func (k *Keyring) generate() (*identity.SignedSecretKey, error) {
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

// cosignKey validates and signs a key that another voter generated.
func (k *Keyring) cosignKey(made *identity.SignedSecretKey) (*identity.SignedSecretKey, error) {
	// A new voter cannot open the current key. That error is ignored, because it must still sign the next one.
	last, have, err := k.current()
	if last == nil {
		return nil, err
	}
	isSuccessor := made.N == last.N+1 && made.Fleet == k.host.Store().Fleet().ID
	if !isSuccessor || !made.For(k.host.Store().Trust()) {
		return nil, fleet.Errorf(fleet.Conflict, "secret key %d is not the successor of key %d for the current voters", made.N, last.N)
	}

	ring, err := secrets.OpenRing(&made.SecretKey, k.host.QuorumKey())
	if err != nil {
		return nil, err
	}
	if !ring.Covers(have) { // always passes on a new voter, which has no older keys
		return nil, fleet.Errorf(fleet.Denied,
			"secret key %d does not include the older keys, so existing secrets would become unreadable", made.N)
	}
	return identity.SignSecretKey(made.SecretKey, k.host.QuorumKey()), nil
}

// handleSecretKey signs the key in the leader's request, or generates one if the request has none.
func (k *Keyring) handleSecretKey(ctx context.Context, _ identity.Peer, req *rpc.SecretKeyMessage) (*rpc.SecretKeyMessage, error) {
	if _, err := k.host.Read(ctx); err != nil { // the voters may have changed just now
		return nil, err
	}
	signed, err := k.generateOrCosign(req.Key)
	if err != nil {
		return nil, err
	}
	return &rpc.SecretKeyMessage{Key: signed.Encode()}, nil
}

func (k *Keyring) generateOrCosign(made []byte) (*identity.SignedSecretKey, error) {
	if len(made) == 0 {
		return k.generate()
	}
	asked, err := identity.ParseSecretKey(made)
	if err != nil {
		return nil, err
	}
	return k.cosignKey(asked)
}

// Next generates and commits the next key. It runs on the leader.
func (k *Keyring) Next(ctx context.Context) (*state.SecretKey, error) {
	asking, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	// The new key is also encrypted to the root key, which the entry identifies by this count.
	rootChanges := k.host.Store().Trust().Succession.Changes()
	made, err := k.generate()
	if err != nil { // a new voter lacks the older keys
		made, err = k.generateOnPeer(asking, err)
	}
	if err != nil {
		return nil, err
	}

	k.collectSignatures(asking, made)
	body := &entry.SecretKey{Stamp: k.host.Stamp().UnixNano(), Key: made.Encode(), Root: rootChanges}
	answer, err := k.host.Propose(ctx, body)
	if err = errors.Join(err, answer.Err); err != nil {
		return nil, err
	}
	k.log().Info("generated a new secret key", "number", made.N, "voters", len(made.Voters))
	return answer.Value.(*state.SecretKey), nil
}

// generateOnPeer asks the other voters to generate a key, after this voter failed to.
func (k *Keyring) generateOnPeer(ctx context.Context, why error) (*identity.SignedSecretKey, error) {
	failures := []error{why}
	for _, voter := range k.host.OtherVoters() {
		made, err := k.requestNewKey(ctx, voter)
		if err == nil {
			return made, nil
		}
		failures = append(failures, fmt.Errorf("%s: %w", voter, err))
	}
	return nil, fleet.Errorf(fleet.Unavailable, "no voter provided the older secret keys: %w", errors.Join(failures...))
}

// requestNewKey has a voter generate the next key, and adds this voter's signature if it is valid.
func (k *Keyring) requestNewKey(ctx context.Context, voter fleet.NodeID) (*identity.SignedSecretKey, error) {
	made, err := k.ask(ctx, voter, nil)
	if err != nil {
		return nil, err
	}

	// Use cosignKey only for validation, because its result lacks the other voter's signature.
	if _, err := k.cosignKey(made); err != nil {
		return nil, err
	}
	made.Sign(k.host.QuorumKey())
	return made, nil
}

// collectSignatures adds the signatures of the voters that answer in time.
func (k *Keyring) collectSignatures(ctx context.Context, made *identity.SignedSecretKey) {
	trust := k.host.Store().Trust()
	proposed := made.Encode()

	answers := make(chan *identity.SignedSecretKey, len(trust.Voters))
	var wg sync.WaitGroup
	for _, v := range trust.Voters {
		if made.SignedBy(v.Key) {
			continue
		}
		wg.Go(func() {
			theirs, err := k.ask(ctx, v.Node, proposed)
			if err == nil && !isCosignature(theirs, made, v.Key) {
				err = errors.New("the reply is not this voter's signature of the proposed key")
			}
			if err != nil {
				k.log().Warn("voter did not sign the new secret key", "peer", v.Node, "err", err)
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

// isCosignature reports whether reply is the proposed key, signed only by voter.
func isCosignature(reply, proposed *identity.SignedSecretKey, voter fleet.PublicKey) bool {
	return bytes.Equal(reply.Payload, proposed.Payload) && len(reply.Signatures) == 1 && reply.SignedBy(voter)
}

func (k *Keyring) log() *slog.Logger { return k.host.Log("keyring") }

// Lead rotates the key whenever the voters change, while this host is the leader.
func (k *Keyring) Lead(ctx context.Context) {
	lastError := ""
	for {
		store := k.host.Store()
		changed := store.WatchTrust() // before the check, so that no change is missed

		var again <-chan time.Time
		if store.SecretKeyDue() {
			lastError = k.rotateOrWarn(ctx, lastError)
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

// rotateOrWarn makes one attempt to rotate the key. Attempts are frequent, so it logs a failure only
// if the message differs from lastError. It returns the message that was logged last.
func (k *Keyring) rotateOrWarn(ctx context.Context, lastError string) string {
	_, err := k.Next(ctx)
	if err == nil || ctx.Err() != nil {
		return lastError
	}
	if err.Error() != lastError {
		k.log().Warn("failed to rotate the secret key", "err", err)
	}
	return err.Error()
}
