package enrollment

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

// A host that was off for a long time may have an expired certificate, and outdated addresses for
// the voters. To rejoin, it signs a request with the key that it enrolled with. If the host is still
// a member, a voter returns a new certificate and trust.json, the signed list of voters.

// Rejoiner asks the quorum whether a previously enrolled host is still a member. It needs no
// certificate, because that may have expired while the host was off, and a removed host's
// certificate is rejected everywhere.
type Rejoiner struct {
	Dir  *Dir
	Info *Fleet
	Key  identity.PrivateKey // agent key
	Now  func() time.Time
	Dial transport.DialFunc // nil uses the default dialer

	activation fleet.ActivationID // see MissingLabels
}

// Renewal holds the new certificates for a host that is still a member.
type Renewal struct {
	Certificate, Issuer, Root []byte // DER
	NodeRecord                []byte
	Trust                     []byte
	IssuedBy                  fleet.PublicKey // key of Issuer

	NodeName    string
	ClockOffset time.Duration // the fleet's clock minus this host's

	missingLabels map[string]string
}

// Ask tries the addresses until a quorum member gives a final response, and returns that
// member. A Denied error with CodeNodeRemoved means that the member reports this host as
// removed; the Renewal then holds only the fleet's trust.json, if any.
func (r *Rejoiner) Ask(ctx context.Context, addresses []string) (identity.Peer, *Renewal, error) {
	request, err := identity.NewRejoin(identity.Rejoin{
		Fleet: r.Info.Fleet, Key: r.Key.Public(), Epoch: uint32(r.Now().Unix()),
	}, r.Key)
	if err != nil {
		return identity.Peer{}, nil, err
	}

	root := r.Info.Root()
	j := &joiner{
		dial:  r.Dial,
		now:   r.Now,
		root:  fleet.Sum(root[:]),
		key:   r.Key,
		hello: func(identity.Peer) (hello, error) { return hello{Rejoin: request, Activation: r.activation}, nil },
	}
	reply, err := j.ask(ctx, addresses)
	if err != nil {
		if reply.refusal != nil {
			return reply.peer, &Renewal{Trust: reply.answer.Trust}, err
		}
		return reply.peer, nil, err
	}

	a := reply.answer
	checked, err := j.check(a, reply.offset)
	if err != nil {
		return reply.peer, nil, err
	}
	if checked.peer.Node != r.Info.Node || checked.peer.Role != fleet.RoleAgent {
		return reply.peer, nil, fleet.Errorf(fleet.Unauthenticated, "the certificate in the response is for %s", checked.peer.Node)
	}

	return reply.peer, &Renewal{
		Certificate: a.Certificate,
		Issuer:      a.Issuer,
		Root:        a.Root,
		NodeRecord:  a.NodeRecord,
		Trust:       checked.trust.Raw(),
		IssuedBy:    checked.peer.Issuer,
		NodeName:    a.NodeName,
		ClockOffset: reply.offset,

		missingLabels: a.MissingLabels,
	}, nil
}

// RejoinOptions configures RejoinHost.
type RejoinOptions struct {
	DataDir   string
	Addresses []string // any fleet hosts; defaults to peers.json
	Now       func() time.Time
	Dial      transport.DialFunc // nil uses the default dialer
}

// Rejoined is the result of RejoinHost.
type Rejoined struct {
	JoinResult
	Answered []Peer   // hosts found at the given addresses
	Silent   []string // given addresses where no fleet host responded
	Renewed  bool     // the host received a new certificate
}

// RejoinHost reconnects a data directory's host to its fleet, keeping its key and ID. It
// contacts the given addresses, announces its own address if it is a voter, and saves the
// results in peers.json; the agent keeps retrying the addresses that did not respond. It then
// renews the certificate, which may have expired while the host was off. A removed host is
// rejected.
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
	r.Answered, r.Silent = o.visitAddresses(ctx, dir, info)
	if len(r.Answered) > 0 {
		peers = r.mergePeers(peers)
		if err := dir.SavePeers(peers); err != nil {
			return nil, err
		}
	}
	r.Quorum = peers

	addrs := r.addressesToAsk(o.Addresses)
	if len(addrs) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "no fleet address is stored in %s", dir.Path()).
			WithHint("specify one with: fleet join --rejoin IP:PORT")
	}

	rejoiner := &Rejoiner{Dir: dir, Info: info, Key: id.Key, Now: o.Now, Dial: o.Dial}
	_, renewal, err := rejoiner.Ask(ctx, addrs)
	kind := fleet.KindOf(err)
	votersUnavailable := kind == fleet.Unavailable || kind == fleet.NoQuorum
	if votersUnavailable && len(r.Answered) > 0 && o.Now().Before(id.TLS().Leaf.NotAfter) {
		return r, nil // the voters have not reconnected yet, and the current certificate is still valid
	}
	if err != nil {
		return nil, err
	}
	return r, r.renew(dir, info, renewal)
}

// mergePeers returns the hosts that responded, then the stored peers, then the addresses that did
// not respond. It reuses the memory of stored.
func (r *Rejoined) mergePeers(stored []Peer) []Peer {
	// Drop the unresolved addresses of the previous rejoin.
	stored = slices.DeleteFunc(stored, func(p Peer) bool { return p.Node == "" })
	peers := slices.Concat(r.Answered, stored)
	for _, addr := range r.Silent {
		peers = append(peers, Peer{Address: addr})
	}
	return peers
}

// addressesToAsk returns where to request the new certificate. If the user gave addresses and none
// responded, only those are tried again. Otherwise r.Quorum starts with the ones that did.
func (r *Rejoined) addressesToAsk(given []string) []string {
	if len(given) > 0 && len(r.Answered) == 0 {
		return slices.Clone(given)
	}

	var addrs []string
	for _, p := range r.Quorum[:min(len(r.Quorum), maxTried)] {
		addrs = append(addrs, p.Address)
	}
	return addrs
}

// visitAddresses contacts all of o.Addresses at once. It returns the other hosts that responded and
// the addresses that did not, both in the given order.
func (o *RejoinOptions) visitAddresses(ctx context.Context, dir *Dir, info *Fleet) (answered []Peer, silent []string) {
	record, _ := os.ReadFile(dir.File("keys/node.record")) // without a record, there is no address to announce

	var mu sync.Mutex // guards answered and silent
	var wg sync.WaitGroup
	for _, addr := range o.Addresses {
		wg.Go(func() {
			options := VisitOptions{Address: addr, Root: info.Root(), Record: record, Now: o.Now, Dial: o.Dial}
			who, _, err := Visit(ctx, options)

			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				silent = append(silent, addr)
			} else if who.Node != info.Node {
				answered = append(answered, Peer{Node: who.Node, Address: addr})
			}
		})
	}
	wg.Wait()

	order := func(a, b string) int { return cmp.Compare(slices.Index(o.Addresses, a), slices.Index(o.Addresses, b)) }
	slices.SortFunc(silent, order)
	slices.SortFunc(answered, func(a, b Peer) int { return order(a.Address, b.Address) })
	return answered, silent
}

// renew saves the new certificates and node record, and trust.json if it is newer. It then records
// the renewal in r.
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

	chainErr := dir.SaveChain(Agent, renewal.Certificate, renewal.Issuer, renewal.Root)
	recordErr := dir.SaveNodeRecord(renewal.NodeRecord)
	if err := errors.Join(chainErr, recordErr); err != nil {
		return err
	}

	r.Renewed = true
	r.NodeName = renewal.NodeName
	r.ClockOffset = renewal.ClockOffset
	if w := clockWarning(renewal.ClockOffset); w != "" {
		r.Warnings = append(r.Warnings, w)
	}
	return nil
}
