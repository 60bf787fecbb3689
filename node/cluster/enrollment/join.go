package enrollment

// A new host has only a join token, with the hash of the fleet's root key and the addresses of some
// hosts. Join generates the host's key, and has a joiner (see joiner.go) ask a quorum member to
// certify it. It verifies the response against the token, and then saves it in the data directory.

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
)

const (
	// maxTwins limits how many hosts with the same name are reported to a joining host.
	maxTwins = 4

	// ClockWarning is the clock skew above which a joining host gets a warning.
	ClockWarning = 60 * time.Second
)

// JoinOptions configures Join.
type JoinOptions struct {
	DataDir   string
	Token     identity.JoinToken
	NodeName  string // required unless the activation has a default name
	Advertise string // "ip:port" at which other hosts reach this one
	Now       func() time.Time
	Dial      func(ctx context.Context, network, addr string) (net.Conn, error) // nil uses the default dialer

	// OnSlow, if set, is called for an address that has not responded by the time the next one is tried.
	OnSlow func(addr string)

	// Busy, if set, is called once before retrying because the voters are busy.
	Busy func()
}

// JoinResult describes a successful enrollment.
type JoinResult struct {
	Fleet       fleet.ID
	Name        string
	Node        fleet.NodeID
	NodeName    string
	Replaces    fleet.NodeID // the host that this one replaced, if any
	Quorum      []Peer
	ClockOffset time.Duration // the fleet's clock minus this host's
	Warnings    []string      // human-readable
}

// Join enrolls this host. It is safe to retry: the agent key is kept, and the same key gets
// the same row without counting against the activation twice.
func Join(ctx context.Context, o JoinOptions) (*JoinResult, error) {
	if o.Now == nil {
		o.Now = time.Now
	}
	if err := checkAdvertise(o.Advertise); err != nil {
		return nil, err
	}
	if o.NodeName != "" {
		if err := fleet.CheckNodeName(o.NodeName); err != nil {
			return nil, err
		}
		const noIDYet = ""
		if err := refuseForeignID(o.NodeName, noIDYet); err != nil {
			return nil, err
		}
	}

	dir, err := createDir(o.DataDir)
	if err != nil {
		return nil, err
	}
	key, err := dir.LoadOrCreateKey(Agent)
	if err != nil {
		return nil, err
	}

	if len(o.Token.Addresses) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "the join token contains no address").
			WithHint("create a new one with: fleet activation create --address IP:PORT")
	}
	j := &joiner{
		dial:   o.Dial,
		now:    o.Now,
		onSlow: o.OnSlow,
		root:   o.Token.Root,
		floor:  o.Token.Floor(),
		key:    key,
		hello:  func(peer identity.Peer) (hello, error) { return o.joinHello(peer.Fleet, key) },
	}
	reply, err := j.askWithRetry(ctx, o.Token.Addresses, o.Busy)
	if err != nil {
		return nil, err
	}

	// Record this machine as the host's original one, so that a clone of it can be detected.
	if err := dir.claim(o.Advertise); err != nil {
		return nil, err
	}
	result, err := j.save(dir, reply.answer, reply.offset, o.Token.RootPin)
	if err != nil {
		return nil, err
	}

	// Save the address that worked, even if the fleet does not list it. It may be a DNS name, or
	// in the only address family that this host has.
	responder := Peer{Node: reply.peer.Node, Address: reply.addr}
	if !slices.Contains(result.Quorum, responder) {
		result.Quorum = append(result.Quorum, responder)
		err = dir.SavePeers(result.Quorum)
	}
	return result, err
}

// joinHello builds the signed join request for the agent key.
func (o *JoinOptions) joinHello(fleetID fleet.ID, key identity.PrivateKey) (hello, error) {
	payload := identity.JoinPayload{
		Fleet:      fleetID,
		Activation: o.Token.Activation,
		Key:        key.Public(),
		Name:       o.NodeName,
		Address:    o.Advertise,
		Epoch:      uint32(o.Now().Unix()),
	}
	request, err := identity.NewJoinRequest(payload, key, o.Token.Code)
	return hello{Request: request, RootPin: o.Token.RootPin}, err
}

// verifiedReply is a quorum member's response, verified against the pinned root key.
type verifiedReply struct {
	root  fleet.PublicKey
	trust *identity.Trust
	peer  identity.Peer
	peers []Peer
}

// parseTrust returns the fleet's first root key and the trust.json of a response.
func (j *joiner) parseTrust(a *answer) (fleet.PublicKey, *identity.Trust, error) {
	rootCert, err := x509.ParseCertificate(a.Root)
	if err != nil {
		return fleet.PublicKey{}, nil, fleet.Errorf(fleet.Invalid, "cannot parse the root certificate in the response: %w", err)
	}
	root, err := identity.FirstRootKey(rootCert)
	if err != nil {
		return root, nil, err
	}
	if fleet.Sum(root[:]) != j.root {
		return root, nil, fleet.Errorf(fleet.Unauthenticated, "the root key in the response does not match the join token")
	}

	trust, err := identity.ParseTrust(a.Trust, root)
	return root, trust, err
}

// check verifies that a response certifies this host's key under the pinned root key.
func (j *joiner) check(a *answer, offset time.Duration) (*verifiedReply, error) {
	root, trust, err := j.parseTrust(a)
	if err != nil {
		return nil, err
	}

	var chain []*x509.Certificate
	for _, der := range [][]byte{a.Certificate, a.Issuer, a.Root} {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fleet.Errorf(fleet.Invalid, "cannot parse a certificate in the response: %w", err)
		}
		chain = append(chain, cert)
	}

	// Verify with the fleet's time. A wrong local clock causes a warning, but does not prevent joining.
	peer, err := identity.VerifyChain(chain, trust.Fleet, j.now().Add(offset))
	if err != nil {
		return nil, fmt.Errorf("verify the certificate in the response: %w", err)
	}
	if peer.Key != j.key.Public() {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the certificate in the response is for another key")
	}

	peers := make([]Peer, 0, len(a.Peers))
	for _, p := range a.Peers {
		peers = append(peers, Peer(p))
	}
	return &verifiedReply{root: root, trust: trust, peer: peer, peers: peers}, nil
}

// save verifies the response and populates the data directory.
func (j *joiner) save(dir *Dir, a *answer, offset time.Duration, rootPin string) (*JoinResult, error) {
	checked, err := j.check(a, offset)
	if err != nil {
		return nil, err
	}
	trust, peer := checked.trust, checked.peer

	// After the root key was replaced, the old one could still sign a valid chain. The token then has
	// a pin, and the issuer must be listed in the trust.json that matches it.
	wrongRoot := trust.Succession.Pin() != rootPin
	unlistedIssuer := rootPin != "" && !trust.Issuer(peer.Issuer, j.now().Add(offset))
	if wrongRoot || unlistedIssuer {
		return nil, fleet.Errorf(fleet.Unauthenticated, "the response is not from a voter under the root key of the join token")
	}
	if err := dir.saveJoin(a, checked); err != nil {
		return nil, err
	}

	r := &JoinResult{
		Fleet:       trust.Fleet,
		Name:        a.FleetName,
		Node:        peer.Node,
		NodeName:    a.NodeName,
		Quorum:      checked.peers,
		ClockOffset: offset,
		Warnings:    j.warnings(a, checked, offset),
	}
	if id, err := fleet.ParseNodeID(a.Replaces); err == nil {
		r.Replaces = id
	}
	return r, nil
}

// warnings returns the warnings for the user about a successful join.
func (j *joiner) warnings(a *answer, checked *verifiedReply, offset time.Duration) (all []string) {
	if weakness := checked.trust.Weakness(); weakness != "" && j.floor.IsZero() {
		all = append(all, weakness+", and the join token is too old to show that this is current: "+
			"check that \"fleet node ls\" lists this host, and create a new token for other hosts")
	}
	if w := clockWarning(offset); w != "" {
		all = append(all, w)
	}
	if w := twinWarning(a.NodeName, checked.peer.Node, a.Twins); w != "" {
		all = append(all, w)
	}
	return all
}

// saveJoin writes the files of a verified response, and then marks the host as enrolled.
func (d *Dir) saveJoin(a *answer, checked *verifiedReply) error {
	if err := d.SaveTrust(checked.trust); err != nil {
		return err
	}
	if err := d.SaveGossipKeys(a.GossipKeys); err != nil {
		return err
	}
	if err := d.SavePeers(checked.peers); err != nil {
		return err
	}
	if err := d.SaveChain(Agent, a.Certificate, a.Issuer, a.Root); err != nil {
		return err
	}
	if err := d.SaveNodeRecord(a.NodeRecord); err != nil {
		return err
	}
	if err := d.createJournal(a.Origin); err != nil {
		return err
	}

	return d.markEnrolled(&Fleet{
		Fleet:           checked.trust.Fleet,
		Name:            a.FleetName,
		Node:            checked.peer.Node,
		NodeName:        a.NodeName,
		RootCertificate: a.Root,
		RootKey:         checked.root[:],
	})
}

// twinWarning returns a warning if other hosts have the same name, or else "". Names need not
// be unique, but a duplicate is nearly always a mistake, best reported when it is made.
func twinWarning(name string, node fleet.NodeID, twins []string) string {
	var ids []string
	for _, t := range twins[:min(len(twins), maxTwins)] {
		if id, err := fleet.ParseNodeID(t); err == nil {
			ids = append(ids, string(id))
		}
	}
	if len(ids) == 0 {
		return ""
	}
	return fmt.Sprintf("another host is also named %s (%s): target them by ID, or rename this one with: fleet node rename %s NAME",
		name, strings.Join(ids, ", "), node)
}

// clockWarning returns a warning about clock skew, or "" if it is within ClockWarning.
func clockWarning(offset time.Duration) string {
	if offset.Abs() <= ClockWarning {
		return ""
	}
	return ClockText(offset) + ": commands still use fleet time; set this host's clock (chronyc makestep, timedatectl)"
}

// ClockText describes this host's clock skew for display.
func ClockText(offset time.Duration) string {
	return "this host's clock is " + fleet.OffsetText(-offset) + " the fleet's"
}
