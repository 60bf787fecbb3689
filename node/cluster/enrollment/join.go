package enrollment

// A new host has only a join token, with the hash of the fleet's root key and the addresses of some
// hosts. It contacts them in random order, with overlapping attempts. A quorum member responds with
// a certificate, or with a refusal that ends the join. Any other host responds with the addresses
// of quorum members (a redirect), which are tried in the same way. The host verifies the
// certificate against the token before it saves it.

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/hedge"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/transport"
	"fleet/raftfsm/entry"
)

const (
	joinTimeout = 15 * time.Second // per address
	joinStagger = 2 * time.Second  // delay before also trying the next address
	maxRounds   = 3                // limit on redirects by hosts outside the quorum
	maxTried    = 16               // limit on addresses tried
	// maxRedirects limits the addresses accepted from one redirect.
	maxRedirects = 8
	// maxTwins limits how many hosts with the same name are reported to a joining host.
	maxTwins = 4

	// When hundreds of hosts join at once, the quorum rejects some as busy. They retry for up to busyFor.
	busyFor        = 2 * time.Minute
	minBusyBackoff = 500 * time.Millisecond // initial backoff; every delay gets ±50% jitter
	maxBusyBackoff = 8 * time.Second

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
		if err := refuseForeignID(o.NodeName, ""); err != nil {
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

// joiner finds a quorum member and sends it a join or rejoin request.
type joiner struct {
	dial   transport.DialFunc // nil uses the default dialer
	now    func() time.Time
	root   fleet.Digest        // hash of the fleet's root key
	floor  identity.TrustFloor // the oldest trust.json that the join token accepts
	key    identity.PrivateKey
	hello  func(peer identity.Peer) (hello, error) // builds the request for a quorum member
	onSlow func(addr string)                       // optional; see JoinOptions.OnSlow

	mu       sync.Mutex      // guards the fields below
	tried    map[string]bool // addresses already contacted
	answered map[string]bool // addresses that responded or were already reported as slow
	failures []error
}

// quorumReply is a quorum member's response.
type quorumReply struct {
	addr    string // the address that responded
	peer    identity.Peer
	answer  *answer
	refusal error         // a final rejection; only answer.Trust is valid then
	offset  time.Duration // the fleet's clock minus this host's
}

// errBusy means that a host closed the connection, as it does at its connection limit.
var errBusy error = fleet.Errorf(fleet.Unavailable, "the host closed the connection: it is busy or shutting down").
	WithHint("run the same command again in a few minutes")

// askWithRetry calls ask, and retries with backoff once a host has been busy. From then on it
// also retries if the voters are unreachable, since one may be restarting.
func (j *joiner) askWithRetry(ctx context.Context, addresses []string, busy func()) (*quorumReply, error) {
	until := time.Now().Add(busyFor)
	wasBusy := false
	for wait := minBusyBackoff; ; wait = min(2*wait, maxBusyBackoff) {
		reply, err := j.ask(ctx, addresses)
		wasBusy = wasBusy || errors.Is(err, errBusy)
		if !wasBusy || !isTransient(reply, err) {
			return reply, err
		}
		left := time.Until(until)
		if left <= 0 || ctx.Err() != nil {
			return reply, err
		}

		if busy != nil {
			busy()
			busy = nil
		}
		jittered := time.Duration(float64(wait) * (0.5 + rand.Float64()))
		if !sleep.For(ctx, min(left, jittered)) {
			return &quorumReply{}, errInterrupted(ctx)
		}

		j.forgetAttempts()
	}
}

// forgetAttempts lets the next call of ask try every address again.
func (j *joiner) forgetAttempts() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.tried = nil
	j.failures = nil
}

// isTransient reports whether a retry could succeed.
func isTransient(reply *quorumReply, err error) bool {
	if reply.refusal != nil {
		return false
	}
	kind := fleet.KindOf(err)
	return kind == fleet.Unavailable || kind == fleet.NoQuorum
}

func errInterrupted(ctx context.Context) error {
	return fmt.Errorf("contact the voters: %w", context.Cause(ctx))
}

// ask tries the addresses and any redirects in random order until a quorum member responds.
// Attempts overlap, which is safe because requests with the same key are idempotent.
// The reply is never nil: if no member responded, it is empty.
func (j *joiner) ask(ctx context.Context, addresses []string) (*quorumReply, error) {
	reply := j.askAny(ctx, addresses, maxRounds)
	switch {
	case reply != nil:
		return reply, reply.refusal
	case ctx.Err() != nil:
		return &quorumReply{}, errInterrupted(ctx)
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	return &quorumReply{}, combineJoinFailures(j.failures)
}

// askAny returns the first reply obtained through any of the addresses, or nil.
// Each level of redirects uses up one of the rounds.
func (j *joiner) askAny(ctx context.Context, addresses []string, rounds int) *quorumReply {
	if rounds == 0 {
		return nil
	}

	addrs := append([]string(nil), addresses...)
	rand.Shuffle(len(addrs), func(i, k int) { addrs[i], addrs[k] = addrs[k], addrs[i] })

	// The error is not needed, because askAt records each failure in j.failures.
	reply, _ := hedge.First(ctx, len(addrs), joinStagger, func(ctx context.Context, i int, _ func()) (*quorumReply, error) {
		if i > 0 { // the previous address has failed, or has not responded within joinStagger
			j.reportSlow(addrs[i-1])
		}
		if reply := j.askAt(ctx, addrs[i], rounds); reply != nil {
			return reply, nil
		}
		return nil, errors.New("no response")
	})
	return reply
}

// askAt tries one address and follows its redirects.
func (j *joiner) askAt(ctx context.Context, addr string, rounds int) *quorumReply {
	if !j.markTried(addr) {
		return nil
	}

	reply, redirect, err := j.askOne(ctx, addr)
	switch {
	case reply != nil:
		return reply
	case err != nil && isOwnAddress(addr):
		j.noteFailure(addr, errItself(addr))
		return nil
	case err != nil:
		j.noteFailure(addr, err)
		return nil
	case ctx.Err() != nil:
		return nil
	}

	redirect = j.noteRedirect(addr, redirect)
	if len(redirect) == 0 {
		j.noteFailure(addr, errors.New("the host is not a voter and knows no other voter address"))
		return nil
	}
	return j.askAny(ctx, redirect, rounds-1)
}

// noteRedirect returns the valid, untried addresses of a redirect. If there are any, addr counts
// as having responded.
func (j *joiner) noteRedirect(addr string, redirect []string) []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	redirect = slices.DeleteFunc(redirect, func(to string) bool { return j.tried[to] || identity.CheckAddress(to) != nil })
	if len(redirect) > 0 {
		j.answered[addr] = true
	}
	return redirect
}

// noteFailure records why an address did not work, for combineJoinFailures.
func (j *joiner) noteFailure(addr string, err error) {
	if !strings.Contains(err.Error(), addr) {
		err = fmt.Errorf("%s: %w", addr, err)
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	j.failures = append(j.failures, err)
	if errors.Is(err, errBusy) {
		j.answered[addr] = true // a busy host is not reported as slow
	}
}

// isOwnAddress reports whether the IP address of an "ip:port" is one of OwnAddresses.
func isOwnAddress(addr string) bool {
	parsed, err := netip.ParseAddrPort(addr)
	return err == nil && slices.Contains(OwnAddresses(), parsed.Addr().Unmap())
}

// errItself returns the permanent error for a host that was directed to its own address.
func errItself(addr string) error {
	return fleet.Errorf(fleet.Conflict,
		"%s is this host's own address, which can happen when NAT gives every machine the same one", addr).
		WithHint("set a reachable address on the intended host (advertise: IP:PORT in its fleet.yaml), restart fleet there, and create a new join token")
}

// markTried records an attempt on addr. It returns false if addr was already tried or the
// limit is reached.
func (j *joiner) markTried(addr string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.tried == nil {
		j.tried = map[string]bool{}
	}
	if j.answered == nil {
		j.answered = map[string]bool{}
	}

	if j.tried[addr] || len(j.tried) == maxTried {
		return false
	}
	j.tried[addr] = true
	return true
}

// reportSlow calls onSlow once for an address that has not responded yet.
func (j *joiner) reportSlow(addr string) {
	j.mu.Lock()
	report := j.onSlow != nil && !j.answered[addr]
	j.answered[addr] = true
	j.mu.Unlock()
	if report {
		j.onSlow(addr)
	}
}

// combineJoinFailures combines the failures of all addresses. The kind and hint come from the most
// informative one: an untrusted host, then no quorum, then an unreachable host. If every
// address was this host's own, the kind remains Conflict.
func combineJoinFailures(failures []error) error {
	all := errors.Join(failures...)
	e := fleet.Errorf(fleet.Unavailable, "no voter responded: %w", all)
	hint := fleet.HintOf(all)

	notConflict := func(err error) bool { return fleet.KindOf(err) != fleet.Conflict }
	if len(failures) > 0 && !slices.ContainsFunc(failures, notConflict) {
		e.Kind = fleet.Conflict
	}

	// The last match wins, so the kinds are in ascending order of priority.
	for _, kind := range []fleet.Kind{fleet.NoQuorum, fleet.Expired, fleet.Unauthenticated} {
		for _, err := range failures {
			if fleet.KindOf(err) == kind {
				e.Kind = kind
				hint = fleet.HintOf(err)
			}
		}
	}
	return e.WithHint("%s", cmp.Or(hint, "check that these hosts are running and that this host can reach their TCP port"))
}

// askOne contacts one host. It returns a reply, addresses to try instead, or an error that
// applies only to this host.
func (j *joiner) askOne(ctx context.Context, addr string) (_ *quorumReply, redirect []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	conn, err := transport.DialJoin(ctx, j.dial, addr, j.root, j.now)
	switch {
	case errors.Is(err, transport.ErrHandshakeStalled):
		return nil, nil, fleet.Errorf(fleet.Unavailable, "%w", err).
			WithHint("the port is open, so check the MTU between the hosts, and that the agent does not hang; for details, run: fleet doctor %s", addr)
	case ctx.Err() == nil && fleet.HungUp(err): // too many connections, or too many from one address
		return nil, nil, errBusy
	case err != nil:
		return nil, nil, err
	}
	defer conn.Close() //nolint:errcheck // the response was read, or an earlier error is returned

	// Stop waiting once another host has responded.
	stop := context.AfterFunc(ctx, func() { conn.Close() }) //nolint:errcheck // as above
	defer stop()

	deadline, _ := ctx.Deadline()
	if err := conn.SetDeadline(deadline); err != nil {
		return nil, nil, err
	}

	// Only a quorum member gets the request. Any other host is asked just for addresses.
	var msg hello
	if conn.Peer.Role == fleet.RoleQuorum {
		msg, err = j.hello(conn.Peer)
		if err != nil {
			return nil, nil, err
		}
	}
	msg.Version = 1
	msg.Level = entry.MaxLevel

	sent := j.now()
	a, err := exchangeJoin(conn, &msg)
	if ctx.Err() == nil && fleet.HungUp(err) {
		return nil, nil, errBusy
	}
	if err != nil {
		return nil, nil, err
	}

	return j.interpret(&quorumReply{addr: addr, peer: conn.Peer, answer: a}, sent)
}

// interpret classifies the response to a request that was sent at the given time, with the same
// results as askOne. If it returns the reply, it has set its refusal or its clock offset.
func (j *joiner) interpret(reply *quorumReply, sent time.Time) (_ *quorumReply, redirect []string, _ error) {
	a := reply.answer
	isMember := reply.peer.Role == fleet.RoleQuorum

	// Only a quorum member can reject the request for good. After any other error, the remaining
	// hosts are still asked.
	if isError := a.Message != ""; isError {
		err := &fleet.Error{Kind: fleet.Kind(a.Kind), Code: a.Code, Message: a.Message, Hint: a.Hint}
		if isMember && isFinal(err) {
			reply.refusal = err
			return reply, nil, nil
		}
		return nil, nil, err
	}

	// A host that cannot issue a certificate responds with the quorum's addresses.
	if !isMember || len(a.Certificate) == 0 {
		for _, p := range a.Peers[:min(len(a.Peers), maxRedirects)] {
			redirect = append(redirect, p.Address)
		}
		return nil, redirect, nil
	}

	// This is checked for each host, so that the others are still asked if one is outdated.
	if err := j.checkFloor(a); err != nil {
		return nil, nil, err
	}
	reply.offset = time.Unix(0, a.Time).Sub(sent.Round(0))
	return reply, nil, nil
}

// exchangeJoin sends a request, and reads the response.
func exchangeJoin(conn io.ReadWriter, msg *hello) (*answer, error) {
	if err := writeMessage(conn, msg); err != nil {
		return nil, fmt.Errorf("send join request: %w", err)
	}

	var a answer
	if err := wire.ReadMessage(conn, maxAnswer, &a); err != nil {
		return nil, fmt.Errorf("read response: %w", err)
	}
	if a.Version != 1 {
		return nil, fleet.Errorf(fleet.Invalid, "the host uses join protocol version %d; this release supports version 1", a.Version)
	}
	return &a, nil
}

// checkFloor rejects a response whose trust.json is older than the join token.
func (j *joiner) checkFloor(a *answer) error {
	if j.floor.IsZero() {
		return nil
	}

	_, trust, err := j.parseTrust(a)
	if err != nil {
		return nil // joiner.check parses it again later, and reports the error
	}
	if err := j.floor.Check(trust); err != nil {
		return fleet.Errorf(fleet.Unauthenticated, "the join token rejects this voter: %w", err).
			WithHint("this host is outdated or has been stolen; join through another voter")
	}
	return nil
}

// isFinal reports whether a rejection is authoritative, rather than a failure that another
// quorum member might not have.
func isFinal(err *fleet.Error) bool {
	if err.Code == codeActivation || err.Code == fleet.CodeNodeRemoved {
		return true
	}
	switch err.Kind {
	case fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable, fleet.Unknown, fleet.Throttled:
		return false
	}
	return true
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
	}
	if id, err := fleet.ParseNodeID(a.Replaces); err == nil {
		r.Replaces = id
	}

	if weakness := trust.Weakness(); weakness != "" && j.floor.IsZero() {
		r.Warnings = append(r.Warnings, weakness+", and the join token is too old to show that this is current: "+
			"check that \"fleet node ls\" lists this host, and create a new token for other hosts")
	}
	if w := clockWarning(offset); w != "" {
		r.Warnings = append(r.Warnings, w)
	}
	if w := twinWarning(a.NodeName, peer.Node, a.Twins); w != "" {
		r.Warnings = append(r.Warnings, w)
	}
	return r, nil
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
