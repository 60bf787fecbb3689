package quorum

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"fleet/node/fleet"
	"fleet/node/lib/sleep"
)

// Server is one host of Raft's configuration.
type Server struct {
	ID    fleet.NodeID
	Voter bool // false for a non-voter, which only replicates the log

	// Key is the quorum key with which the host was added, or zero if none was recorded.
	Key fleet.PublicKey
}

// A server's address in Raft is its ID, followed by a space and its key if it has one. The key is so
// committed in the same entry as the membership, and is known as soon as Raft has started. Releases
// below entry.Level8 dial the address as it is, and must not see a key.
func (s Server) address() raft.ServerAddress {
	if s.Key.IsZero() {
		return raft.ServerAddress(s.ID)
	}
	return raft.ServerAddress(string(s.ID) + " " + s.Key.Text())
}

func parseServer(s raft.Server) (Server, error) {
	server := Server{ID: fleet.NodeID(s.ID), Voter: s.Suffrage == raft.Voter}
	_, text, hasKey := strings.Cut(string(s.Address), " ")
	if !hasKey {
		return server, nil
	}

	var err error
	server.Key, err = fleet.ParsePublicKey(text)
	return server, err
}

// dialByID makes Raft's transport dial a server's ID instead of its address.
type dialByID struct{}

// ServerAddr implements raft.ServerAddressProvider.
func (dialByID) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raft.ServerAddress(id), nil
}

// Servers returns this host's latest Raft configuration, sorted by ID. It may not be committed yet.
func (q *Quorum) Servers() ([]Server, error) {
	f := q.raft.GetConfiguration()
	if err := f.Error(); err != nil {
		return nil, fmt.Errorf("raft configuration: %w", err)
	}

	var servers []Server
	for _, s := range f.Configuration().Servers {
		server, err := parseServer(s)
		if err != nil {
			return nil, fmt.Errorf("raft configuration: the key of %s: %w", s.ID, err)
		}
		servers = append(servers, server)
	}
	slices.SortFunc(servers, func(a, b Server) int { return strings.Compare(string(a.ID), string(b.ID)) })
	return servers, nil
}

// AddNonvoter adds a host as a non-voter. If the host is already a voter or non-voter, it only
// records the key. A zero key is not recorded. It returns the same errors as Propose.
func (q *Quorum) AddNonvoter(ctx context.Context, id fleet.NodeID, key fleet.PublicKey) error {
	return q.addOrPromote(ctx, Server{ID: id, Key: key})
}

// AddVoter makes a host a voter, unless it already is one. Call CaughtUp first, because adding
// a lagging voter can cause a loss of quorum. It returns the same errors as Propose.
func (q *Quorum) AddVoter(ctx context.Context, id fleet.NodeID) error {
	return q.addOrPromote(ctx, Server{ID: id, Voter: true})
}

// RemoveServer removes a host from the Raft configuration, if present, without notifying it.
// It returns the same errors as Propose.
func (q *Quorum) RemoveServer(ctx context.Context, id fleet.NodeID) error {
	servers, err := q.Servers()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(servers, func(s Server) bool { return s.ID == id }) {
		return nil
	}

	err = q.waitContext(ctx, func() raft.Future { return q.raft.RemoveServer(raft.ServerID(id), 0, enqueueTimeout) })
	if err != nil {
		return err
	}
	q.log.Info("quorum changed", "node", id, "removed", true)
	return nil
}

// Outside reports whether a host is definitely not in the Raft configuration: this host is the
// leader, and its latest configuration is committed and omits the host.
func (q *Quorum) Outside(id fleet.NodeID) bool {
	term := q.readyTerm()
	if term == 0 {
		return false // not the leader, or not caught up yet
	}
	servers, err := q.Servers()
	if err != nil || slices.ContainsFunc(servers, func(s Server) bool { return s.ID == id }) {
		return false
	}

	// Raft does not expose the configuration's index, so wait for the whole current log to commit.
	last := q.raft.LastIndex()
	for range outsideTries {
		if q.raft.CommitIndex() >= last {
			return q.readyTerm() == term // another leader could have replaced those entries
		}
		if !sleep.For(q.ctx, outsidePoll) {
			break
		}
	}
	return false
}

// How long Outside waits for pending entries to commit before it returns false.
const (
	outsideTries = 20
	outsidePoll  = 10 * time.Millisecond
)

// addOrPromote adds a host to the Raft configuration, or promotes it. It never demotes a voter or
// forgets a key.
func (q *Quorum) addOrPromote(ctx context.Context, want Server) error {
	servers, err := q.Servers()
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(servers, func(s Server) bool { return s.ID == want.ID }); i >= 0 {
		current := servers[i]
		want.Voter = want.Voter || current.Voter
		want.Key = cmp.Or(want.Key, current.Key)
		if want == current {
			return nil
		}
	}

	err = q.waitContext(ctx, func() raft.Future {
		if want.Voter {
			return q.raft.AddVoter(raft.ServerID(want.ID), want.address(), 0, enqueueTimeout)
		}
		return q.raft.AddNonvoter(raft.ServerID(want.ID), want.address(), 0, enqueueTimeout)
	})
	if err != nil {
		return err
	}
	q.log.Info("quorum changed", "node", want.ID, "voter", want.Voter)
	return nil
}

// waitContext starts a Raft operation and waits for its result. A Raft future cannot be canceled, so
// if ctx ends first, the operation continues and its outcome is unknown.
func (q *Quorum) waitContext(ctx context.Context, call func() raft.Future) error {
	if err := ctx.Err(); err != nil {
		return fleet.Errorf(fleet.Unavailable, "not started: %w", err)
	}

	done := make(chan error, 1) // receives the translated error
	if !q.calls.enter() {
		return errStopping()
	}
	go func() { // Close waits for it
		defer q.calls.leave()
		f := call()
		err := q.await(f)
		if err != nil {
			// An entry that reached the log may still be committed, despite the error.
			indexed, ok := f.(raft.IndexFuture)
			inLog := ok && indexed.Index() != 0
			err = q.translateRaftError(err, inLog)
		}
		done <- err
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return fleet.Errorf(fleet.Unknown, "outcome unknown: %w", context.Cause(ctx))
	case <-q.dead:
		return fleet.Errorf(fleet.Unknown, "outcome unknown: the store of %s failed", q.cfg.Self)
	}
}

// CaughtUp polls a host until it has applied every entry that this host had applied at the
// time of the call.
func (q *Quorum) CaughtUp(ctx context.Context, id fleet.NodeID) error {
	want := q.cfg.FSM.Applied()
	if id == q.cfg.Self {
		return nil
	}

	ticker := time.NewTicker(retryDelay)
	defer ticker.Stop()
	for {
		got, err := q.cfg.Applied(ctx, id)
		if err == nil && got >= want {
			return nil
		}

		select {
		case <-ticker.C:
		case <-q.ctx.Done():
			return errStopping()
		case <-ctx.Done():
			if err != nil {
				return fleet.Errorf(fleet.Unavailable, "%s did not report its replication progress: %w", id, err)
			}
			return fleet.Errorf(fleet.Unavailable, "%s has not caught up: it has applied log entry %d of %d", id, got, want)
		}
	}
}

// TransferLeadership hands leadership to another voter before a planned stop. It is a no-op on
// a follower, and fails if no other voter takes over.
func (q *Quorum) TransferLeadership(ctx context.Context) error {
	if !q.IsLeader() {
		return nil
	}

	servers, err := q.Servers()
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(servers, func(s Server) bool { return s.Voter && s.ID != q.cfg.Self }) {
		return fleet.Errorf(fleet.NoQuorum, "%s is the only voter", q.cfg.Self)
	}
	return q.transfer(ctx, q.raft.LeadershipTransfer)
}

// TransferTo is like TransferLeadership, but to a specific voter.
func (q *Quorum) TransferTo(ctx context.Context, id fleet.NodeID) error {
	if !q.IsLeader() {
		return nil
	}
	return q.transfer(ctx, func() raft.Future {
		return q.raft.LeadershipTransferToServer(raft.ServerID(id), raft.ServerAddress(id))
	})
}

func (q *Quorum) transfer(ctx context.Context, call func() raft.Future) error {
	// A leader normally confirms that it still leads by heartbeats. During a transfer, followers may
	// elect a new leader while still acknowledging those. So distrust heartbeats for a while, counted
	// from both the start and the end of the transfer.
	q.doubt.raise(time.Now(), q.doubt.hold)
	defer func() { q.doubt.raise(time.Now(), q.doubt.hold) }()
	return q.waitContext(ctx, call)
}
