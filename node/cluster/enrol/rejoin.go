package enrol

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/transport"
)

// Rejoiner asks the quorum, for a host that enrolled before, whether it is
// still of the fleet. It needs no certificate: that may have ended while the
// host was off, and a removed host's is refused everywhere.
type Rejoiner struct {
	Dir  *Dir
	Info *Fleet
	Key  identity.PrivateKey // agent key
	Now  func() time.Time
	Dial transport.DialFunc // nil: the system's
}

// Renewal is what a host gets that is still of the fleet.
type Renewal struct {
	Certificate, Issuer, Root []byte // DER
	NodeRecord                []byte
	Trust                     []byte
	IssuedBy                  fleet.PublicKey // key of Issuer

	NodeName    string
	ClockOffset time.Duration // of the fleet's clock from this host's
}

// Ask asks the quorum at the given addresses until one of its hosts has
// decided, and gives which did. An error of kind Denied with the code
// CodeNodeRemoved is that host's word that this one is of the fleet no more; with
// it comes a Renewal that holds nothing but the fleet's trust.json, if any.
func (r *Rejoiner) Ask(ctx context.Context, addresses []string) (identity.Peer, *Renewal, error) {
	request, err := identity.NewRejoin(identity.Rejoin{
		Fleet: r.Info.Fleet, Key: r.Key.Public(), Epoch: uint32(r.Now().Unix()),
	}, r.Key)
	if err != nil {
		return identity.Peer{}, nil, err
	}
	root := r.Info.Root()
	j := &joiner{
		dial: r.Dial, now: r.Now, root: fleet.Sum(root[:]), key: r.Key,
		hello: func(identity.Peer) (hello, error) { return hello{Rejoin: request}, nil },
	}
	f, err := j.ask(ctx, addresses)
	if err != nil {
		if f.refusal != nil {
			return f.peer, &Renewal{Trust: f.answer.Trust}, err
		}
		return f.peer, nil, err
	}
	a := f.answer
	checked, err := j.check(a, f.offset)
	if err != nil {
		return f.peer, nil, err
	}
	if checked.peer.Node != r.Info.Node || checked.peer.Role != fleet.RoleAgent {
		return f.peer, nil, fleet.Errorf(fleet.Unauthenticated, "the certificate in the response is for %s", checked.peer.Node)
	}
	return f.peer, &Renewal{
		Certificate: a.Certificate, Issuer: a.Issuer, Root: a.Root, NodeRecord: a.NodeRecord, Trust: checked.trust.Raw(), IssuedBy: checked.peer.Issuer,
		NodeName: a.NodeName, ClockOffset: f.offset,
	}, nil
}

// RejoinOptions says how to bring this host back.
type RejoinOptions struct {
	DataDir   string
	Addresses []string // of hosts of the fleet, whichever; empty: those that the host wrote down
	Now       func() time.Time
	Dial      transport.DialFunc // nil: the system's
}

// Rejoined is what came of it.
type Rejoined struct {
	JoinResult
	Answered []Peer   // who is at the addresses that were named
	Silent   []string // those of them where nobody of the fleet is now
	Renewed  bool     // the host has a certificate of today
}

// RejoinHost brings the host in a data directory back to its fleet, with the key and
// the ID that it has. At the addresses that are named it tells, if it votes, where it
// is, and writes down who answered; the agent reads that, and asks at the others until
// somebody does. Then it renews the certificate, which may have ended while the host
// was off; one that was removed from the fleet is refused.
func RejoinHost(ctx context.Context, o RejoinOptions) (*Rejoined, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	dir, info, err := OpenDir(o.DataDir)
	if err != nil {
		return nil, err
	}
	id, err := dir.LoadIdentity(Agent)
	if err != nil {
		return nil, fmt.Errorf("agent identity: %w", err)
	}
	peers, err := dir.Peers()
	if err != nil {
		return nil, err
	}
	r := &Rejoined{JoinResult: JoinResult{Fleet: info.Fleet, Name: info.Name, Node: info.Node, NodeName: info.NodeName}}
	r.visit(ctx, &o, dir, info)
	if len(r.Answered) > 0 {
		peers = slices.DeleteFunc(peers, func(p Peer) bool { return p.Node == "" }) // named the last time
		peers = slices.Concat(r.Answered, peers)
		for _, addr := range r.Silent {
			peers = append(peers, Peer{Address: addr})
		}
		if err := dir.SavePeers(peers); err != nil {
			return nil, err
		}
	}
	r.Quorum = peers
	ask := slices.Clone(o.Addresses)
	if len(ask) == 0 || len(r.Answered) > 0 {
		ask = nil
		for _, p := range peers[:min(len(peers), maxTried)] {
			ask = append(ask, p.Address)
		}
	}
	if len(ask) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "no fleet address is stored in %s", dir.Path()).
			WithHint("specify one with: fleet join --rejoin IP:PORT")
	}
	_, renewal, err := (&Rejoiner{Dir: dir, Info: info, Key: id.Key, Now: o.Now, Dial: o.Dial}).Ask(ctx, ask)
	if kind := fleet.KindOf(err); len(r.Answered) > 0 && (kind == fleet.Unavailable || kind == fleet.NoQuorum) && o.Now().Before(id.TLS().Leaf.NotAfter) {
		return r, nil // the voters have yet to find together, and the one that it has still counts
	}
	if err != nil {
		return nil, err
	}
	return r, r.renew(dir, info, renewal)
}

// visit asks at the addresses that were named who is there.
func (r *Rejoined) visit(ctx context.Context, o *RejoinOptions, dir *Dir, info *Fleet) {
	record, _ := os.ReadFile(dir.File("keys/node.record")) // without one there is nothing to tell
	var mu sync.Mutex                                      // guards r
	var wg sync.WaitGroup
	for _, addr := range o.Addresses {
		wg.Go(func() {
			who, _, err := Visit(ctx, VisitOptions{Address: addr, Root: info.Root(), Record: record, Now: o.Now, Dial: o.Dial})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				r.Silent = append(r.Silent, addr)
			} else if who.Node != info.Node {
				r.Answered = append(r.Answered, Peer{Node: who.Node, Address: addr})
			}
		})
	}
	wg.Wait()
	order := func(a, b string) int { return cmp.Compare(slices.Index(o.Addresses, a), slices.Index(o.Addresses, b)) }
	slices.SortFunc(r.Silent, order)
	slices.SortFunc(r.Answered, func(a, b Peer) int { return order(a.Address, b.Address) })
}

// renew takes a certificate of today into use.
func (r *Rejoined) renew(dir *Dir, info *Fleet, renewal *Renewal) error {
	held, err := dir.Trust(info.Root())
	if err != nil {
		return err
	}
	next, err := identity.ParseTrust(renewal.Trust, info.Root())
	if err != nil {
		return err
	}
	if next.Replaces(held) {
		if err := dir.SaveTrust(next); err != nil {
			return err
		}
	}
	if err := errors.Join(
		dir.SaveChain(Agent, renewal.Certificate, renewal.Issuer, renewal.Root),
		dir.SaveNodeRecord(renewal.NodeRecord)); err != nil {
		return err
	}
	r.Renewed, r.NodeName, r.ClockOffset = true, renewal.NodeName, renewal.ClockOffset
	if w := clockWarning(renewal.ClockOffset); w != "" {
		r.Warnings = append(r.Warnings, w)
	}
	return nil
}
