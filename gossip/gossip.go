// Package gossip tracks which hosts are online. It runs HashiCorp's memberlist over the
// fleet's single port. The set of members is called the ring.
//
// Membership is only a hint. memberlist trusts every holder of the gossip key, so any member
// can claim that another has failed; confirm over mutual TLS before acting on it. This package
// limits the duration and cost of forged claims:
//
//   - A member's identity and address come from its node record, which is signed
//     by an issuing key and verified before memberlist sees the member. This
//     prevents fake members, impersonation and replay of older records.
//   - This package, not memberlist, encrypts and decrypts packets, and validates
//     them first (filter.go). Sizes are checked before decryption, nothing is
//     decompressed, and claims with an incarnation too high to refute are dropped.
//   - A "dead" or "left" message from another host is downgraded to "suspect", so
//     the member has time to refute it and each host confirms the failure itself.
//   - State exchanges use mutual TLS, verify the peer's node ID, and carry one
//     message of bounded size in each direction.
//
// The cipher is XChaCha20-Poly1305. Its random 24-byte nonces never run out, whereas AES-GCM
// would require a new key about once a day in a large ring.
//
// memberlist never contacts dead members again, so the ring would stay split after a partition
// heals. Each host therefore periodically contacts a few registered hosts that are missing
// from the ring (rejoin.go). It also asks other members whether they list it, which gossip
// alone cannot reveal (selfcheck.go).
//
// A host does not announce the members that it learns in bulk from a state exchange (outbox.go).
//
// Packets are rate limited per source (sources.go), so a flood of forged packets is cheap to
// drop and does not crowd out other sources.
//
// memberlist calls the delegates with its lock held, so they only copy data and return. They
// must not call memberlist or use the network.
package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"fleet/node/fleet"
)

const (
	leaveTimeout  = 5 * time.Second // maximum wait for the leave message to be broadcast
	updateTimeout = 5 * time.Second
	seedsPerJoin  = 3
)

// Stats holds counters that accumulate from New, and the current health score.
type Stats struct {
	Health         int    // memberlist's health score: 0 is healthy; higher means this host is slow or partitioned
	PacketsOpened  uint64 // decrypted successfully
	PacketsRefused uint64 // wrong size, version or key
	PacketsDropped uint64 // dropped because memberlist's queue was full
	PacketsOver    uint64 // dropped by the per-source rate limit
	ClaimsRefused  uint64 // malformed, unknown or implausible messages
	RecordsRefused uint64 // members whose node record was not accepted
	StreamsRefused uint64 // over the limit, or malformed
	Conflicts      uint64 // times that a member was announced with a different address
	Unlisted       uint64 // self-checks that found other members not listing this host
}

// Ring is this host's membership. Its methods may be called from any goroutine.
// A ring that was left or closed cannot be started again: make a new one.
type Ring struct {
	cfg     Config
	members *members
	port    *port
	counts  *counters
	changed chan struct{}
	joining chan struct{} // serializes Join calls, because the transport tracks one seed at a time

	unlisted chan struct{} // closed by the self-check; see Unlisted

	cancel context.CancelFunc // stops the rejoin loop and the self-check
	ctx    context.Context
	loop   sync.WaitGroup

	exchanging sync.WaitGroup // exchangeStates; wait only after the port has stopped

	ending sync.Mutex             // one Leave or Close at a time: memberlist panics on Leave after Shutdown
	left   *memberlist.Memberlist // set between Leave and Close; guarded by ending

	mu    sync.Mutex // guards the rest; taken after ending
	list  *memberlist.Memberlist
	ended bool // set by Leave or Close; memberlist calls that need the local node are then unsafe
}

// New validates cfg and returns a Ring, which does not use the socket or listener until Start.
func New(cfg Config) (*Ring, error) {
	var problems []error
	need := func(ok bool, what string) {
		if !ok {
			problems = append(problems, errors.New(what))
		}
	}
	need(cfg.Fleet != "", "no fleet ID")
	need(cfg.Self != "", "no node ID")
	need(len(cfg.Cell) <= 16, "the cell name must be at most 16 characters")
	need(cfg.Record != nil && cfg.Verify != nil && cfg.Dial != nil, "Record, Verify and Dial are required")
	need(cfg.Packet != nil && cfg.Listener != nil, "Packet and Listener are required")
	need(cfg.Advertise.IsValid() && cfg.Advertise.Port() != 0 && !cfg.Advertise.Addr().IsUnspecified(),
		"the advertised address must be an IP address and a port that others can reach")
	need(cfg.Logger != nil, "no logger")
	keys, err := newKeyring(cfg.Keys, label(cfg.Fleet, cfg.Cell))
	if err != nil {
		problems = append(problems, err)
	}
	if len(problems) > 0 {
		return nil, fmt.Errorf("gossip: %w", errors.Join(problems...))
	}

	cfg.MaxMembers = cmp.Or(cfg.MaxMembers, DefaultMaxMembers)
	cfg.Advertise = netip.AddrPortFrom(cfg.Advertise.Addr().Unmap(), cfg.Advertise.Port())
	r := &Ring{
		cfg:      cfg,
		counts:   new(counters),
		changed:  make(chan struct{}, 1),
		joining:  make(chan struct{}, 1),
		unlisted: make(chan struct{}),
	}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	r.members = newMembers(cfg, r.counts, r.notify)
	r.port = newPort(cfg, keys, r.counts, r.members)
	return r, nil
}

// Start starts gossip with this host as the only member; Join or the rejoin loop finds the
// others. It may be called only once.
func (r *Ring) Start() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended || r.list != nil {
		return errors.New("gossip: already started")
	}
	if err := r.loadRecordLocked(); err != nil {
		return err
	}

	settings := r.settings()
	exchangeBase := settings.PushPullInterval
	settings.PushPullInterval = 0 // see exchangeStates
	list, err := createMemberlist(settings)
	if err != nil {
		r.port.stop()
		r.ended = true
		return fmt.Errorf("start gossip: %w", err)
	}

	// Start receiving only after Create. If memberlist refutes a message about a previous run of
	// this host while it is adding itself, it discards its own, older claim and never becomes a
	// member.
	r.port.start()
	r.list = list

	r.exchanging.Go(func() { r.exchangeStates(r.ctx, list, exchangeBase) })
	if r.cfg.Seeds != nil {
		r.loop.Go(func() { r.rejoin(r.ctx) })
	}
	if r.cfg.Listed != nil {
		r.loop.Go(func() { r.selfCheck(r.ctx) })
	}
	return nil
}

// createMemberlist starts memberlist, and fails unless it has added this host as a member.
func createMemberlist(settings *memberlist.Config) (*memberlist.Memberlist, error) {
	list, err := memberlist.Create(settings)
	if err != nil {
		return nil, err
	}

	isSelf := func(n *memberlist.Node) bool { return n.Name == settings.Name }
	if !slices.ContainsFunc(list.Members(), isSelf) {
		// Our delegate rejected the local record, which became invalid after Start verified it.
		// memberlist would run without a local node and panic in UpdateNode or Leave.
		return nil, errors.Join(errors.New("own node record: no longer valid"), list.Shutdown())
	}
	return list, nil
}

// loadRecordLocked verifies this host's node record as other members will, and stores it.
// memberlist has no way to report a bad record later.
func (r *Ring) loadRecordLocked() error {
	raw := r.cfg.Record()
	rec, err := r.cfg.Verify(raw)
	if err != nil {
		return fmt.Errorf("own node record: %w", err)
	}
	if rec.Node != r.cfg.Self || rec.Cell != r.cfg.Cell {
		return fleet.Errorf(fleet.Invalid, "own node record: issued for %s in cell %q, expected %s in cell %q",
			rec.Node, rec.Cell, r.cfg.Self, r.cfg.Cell)
	}
	if rec.Addr != r.cfg.Advertise {
		return fleet.Errorf(fleet.Conflict, "own node record: has address %s, but gossip advertises %s",
			rec.Addr, r.cfg.Advertise)
	}
	r.members.setOwn(raw)
	return nil
}

var errNotRunning = errors.New("gossip is not running")

// runningMemberlist returns the memberlist, or nil before Start and after Leave or Close.
func (r *Ring) runningMemberlist() *memberlist.Memberlist {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.ended {
		return nil
	}
	return r.list
}

// Members returns this host's current view of the members, including itself, sorted by ID.
func (r *Ring) Members() []Member { return r.members.listed() }

// Alive counts the members that are alive, this host included.
func (r *Ring) Alive() int { return r.members.countAlive() }

// Member returns the member with the given ID, or false if it is unknown.
func (r *Ring) Member(id fleet.NodeID) (Member, bool) { return r.members.get(id) }

// Changed returns a channel that is signaled when Members changes. Signals are coalesced, and
// only one reader is supported.
func (r *Ring) Changed() <-chan struct{} { return r.changed }

func (r *Ring) notify() {
	select {
	case r.changed <- struct{}{}:
	default:
	}
}

// UpdateRecord broadcasts this host's renewed node record. It returns a Conflict error if the
// record's address differs from the advertised one; the caller must then leave, close and
// create a new Ring.
func (r *Ring) UpdateRecord() error {
	r.mu.Lock()
	list := r.list
	if r.ended || list == nil {
		r.mu.Unlock()
		return errNotRunning
	}
	err := r.loadRecordLocked()
	r.mu.Unlock()
	if err != nil {
		return err
	}

	// The error is a timeout: memberlist loses the completion notice when one broadcast replaces
	// another. The next state exchange carries the record anyway.
	if err := list.UpdateNode(updateTimeout); err != nil {
		r.cfg.Logger.Debug("timed out broadcasting the node record", "err", err)
	}
	return nil
}

// Recheck verifies every member's record again and drops members whose record is no longer
// valid. Call it after a trust change or a revocation.
func (r *Ring) Recheck() { r.members.recheck() }

// SetKeys replaces the gossip keys. The first encrypts; all can decrypt. To rotate, install
// the new key as a secondary on every member before making it the primary on any.
func (r *Ring) SetKeys(keys [][]byte) error {
	k, err := newKeyring(keys, label(r.cfg.Fleet, r.cfg.Cell))
	if err != nil {
		return fmt.Errorf("gossip: %w", err)
	}
	r.port.keys.Store(k)
	return nil
}

// Stats returns the current counters.
func (r *Ring) Stats() Stats {
	s := r.counts.stats()
	if list := r.runningMemberlist(); list != nil {
		s.Health = list.GetHealthScore()
	}
	return s
}

// label separates rings: a packet or stream of another fleet or cell is refused.
func label(id fleet.ID, cell string) string {
	return strings.Join([]string{"fleet gossip v1", string(id), cell}, "/")
}
