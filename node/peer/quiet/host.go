package quiet

import (
	"context"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
	"fleet/node/peer/presence"
	"fleet/node/peer/rpc"
)

// Sender sends a host's heartbeats, and keeps its excuses. The zero value is ready to use.
type Sender struct {
	mu      sync.Mutex // guards excuses
	excuses map[fleet.NodeID]excuse
}

// An excuse is a voter's permission to omit heartbeats. In a large fleet, the voter grants it in
// its response, and watches the host's connection instead. The excuse ends early if the host has
// something new to report, or if the voter "wakes" it over that connection to ask for a heartbeat.
type excuse struct {
	link   rpc.Link     // the connection that the voter watches
	wakes  uint32       // link.Wakes before the heartbeat, because a wake can overtake the response
	report fleet.Digest // what the heartbeat reported
	until  time.Time
}

// heartbeatDigest returns a digest of a heartbeat, without the fields that change even if the host has no news.
func heartbeatDigest(req *rpc.HeartbeatRequest) fleet.Digest {
	same := *req
	same.Nonce, same.ViewIndex = [16]byte{}, 0
	return fleet.Sum(wire.MustMarshal(&same))
}

// Send sends a heartbeat.
func (s *Sender) Send(ctx context.Context, c *rpc.Client, voter fleet.NodeID, req *rpc.HeartbeatRequest) (*rpc.HeartbeatResponse, error) {
	link := c.Uplink(voter)
	reconnecting := !link.Exists() && !req.Quorum // a quorum member has no connection to itself
	if reconnecting && c.CountQuietUplinks() >= presence.Wanted {
		// Quiet connections show that the fleet is large, and that enough other voters are reachable.
		// Package reverse is already reconnecting to this one. If heartbeats dialed it as well, a
		// voter that has just restarted would have thousands of extra handshakes to make.
		return nil, fleet.Errorf(fleet.Unavailable, "not connected to voter %s", voter)
	}

	sent := time.Now()
	wakes := link.Wakes()
	resp, err := rpc.MethodHeartbeat.Call(ctx, c, rpc.QuorumHost(voter), req)

	// Any heartbeat ends the old excuse. Only the host's regular voters can grant a new one.
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.excuses, voter)
	if err != nil || !req.Regular {
		return resp, err
	}

	period := min(time.Duration(resp.Quiet)*time.Second, rpc.MaxQuiet)
	c.QuietUplinks(period)
	if resp.Excused {
		if s.excuses == nil {
			s.excuses = map[fleet.NodeID]excuse{}
		}
		s.excuses[voter] = excuse{link: link, wakes: wakes, report: heartbeatDigest(req), until: sent.Add(period)}
	}
	return resp, nil
}

// Excused reports whether a voter can do without the heartbeat that request would return.
func (s *Sender) Excused(c *rpc.Client, voter fleet.NodeID, request func(fleet.NodeID) *rpc.HeartbeatRequest) bool {
	s.mu.Lock()
	e, ok := s.excuses[voter]
	s.mu.Unlock()
	if !ok || !time.Now().Before(e.until) {
		return false
	}

	// An excuse ends when the host reconnects or the voter wakes it.
	if c.Uplink(voter) != e.link || e.link.Wakes() != e.wakes {
		return false
	}

	_, reachable := e.link.Check()
	return reachable && heartbeatDigest(request(voter)) == e.report
}
