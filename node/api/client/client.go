// Package client speaks to the quorum for an operator: it finds a quorum host,
// proves the operator's key once for the connection, signs every mutation, and
// repeats what may be repeated.
//
// Invariants: nothing is sent before the host has shown a quorum certificate
// of the fleet in the credential; a mutation is repeated only with the same
// bytes and the same proof, so that the fleet does it once however often it
// arrives; what a host answers is bounded. Not built on the standard library's
// https support, because the certificates name nodes instead of DNS names and
// the proof must be bound to the TLS connection before HTTP begins.
//
// The package also holds what both sides of the connection must agree on: the
// preamble and the form of errors.
package client

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/sleep"
	"fleet/node/transport"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

const (
	// ProofHeader carries the proof of a mutation, in base64url.
	ProofHeader = "Fleet-Proof"

	// ConsistencyHeader with the value ConsistencyStale asks a read to answer
	// from the memory of the host that was asked, also without a quorum. Without
	// it a read covers every write that was acknowledged before it began.
	ConsistencyHeader = "Fleet-Consistency"
	ConsistencyStale  = "stale"

	// LevelHeader is the newest feature level that a caller of CreateBackup or GetTrust can read.
	LevelHeader = "Fleet-Feature-Level"

	// DigestHeader is the SHA-256 of a body that is bytes, in hex.
	DigestHeader = "Fleet-Digest"

	// CommandHeader names the CLI command that caused a request, for the audit trail.
	CommandHeader = "Fleet-Command"

	// AttemptHeader makes CheckAccess deny and record what it would answer with no.
	AttemptHeader = "Fleet-Attempt"

	// PathPrefix comes before the name of the operation.
	PathPrefix = "/v1/"

	dialTimeout      = 5 * time.Second        // for one address
	defaultTimeout   = 20 * time.Second       // for one call, repeats included
	patience         = 250 * time.Millisecond // with one address, before the next is tried as well
	otherVoters      = 4 * time.Second        // for all others, after one has said that there is no quorum
	firstBackoff     = 100 * time.Millisecond
	longestBackoff   = 2 * time.Second
	longestOperation = 3 * time.Minute // ChangeQuorum waits for logs to be copied
	maxAnswer        = 8 << 20
	maxQuorum        = 5
	maxAddresses     = 16
	maxError         = 64 << 10
)

// Options change how a Client works; the zero value is right for most.
type Options struct {
	// Addresses replace those of the credential.
	Addresses []string

	// Agent is the agent of this host, which passes connections on to a quorum
	// host when the credential's addresses do not answer. Nil, or with
	// Addresses, there is no other way.
	Agent *Local

	// Dial opens connections; nil is the system's.
	Dial transport.DialFunc

	// Now is the clock for certificates and proofs; nil is time.Now.
	Now func() time.Time

	// Timeout bounds a call, repeats included, whose context has no deadline;
	// 0 is 20 s.
	Timeout time.Duration

	// Stale makes reads answer without asking the quorum.
	Stale bool

	// Command is the value of CommandHeader, such as "param get". It must not contain arguments.
	Command string

	// KeepTrust is given each trust.json that is newer than SeenTrust, which is
	// the newest that this machine has seen. A host that is no voter by the newest
	// is refused. Nil: whoever shows a quorum certificate of the fleet counts.
	KeepTrust func(root fleet.PublicKey, t *identity.Trust)
	SeenTrust []byte
}

// Client speaks to one fleet as one operator. Its methods may be called from
// any goroutine.
type Client struct {
	cred identity.Credential
	opts Options
	http *http.Client

	ready chan net.Conn // the connection that Open made, until a request takes it

	mu        sync.Mutex // guards what follows
	addresses []string   // the one that answered last comes first
	node      fleet.NodeID
	quorum    []string                       // where the voters answer, as the host says that answered last
	trust     *identity.Trust                // the newest that was seen; nil before the first
	root      fleet.PublicKey                // the fleet's first root key
	ahead     map[fleet.NodeID]time.Duration // how far the fleet's time is ahead of this machine's clock, by each voter's word
	askFrom   int
	limited   bool
}

// Open connects to a quorum host. Its errors list what each address said.
func Open(ctx context.Context, cred identity.Credential, opts Options) (*Client, error) {
	if opts.Now == nil {
		opts.Now = time.Now
	}
	opts.Timeout = cmp.Or(opts.Timeout, defaultTimeout)
	if opts.Dial == nil {
		opts.Dial = new(net.Dialer).DialContext
	}
	c := &Client{cred: cred, opts: opts, addresses: slices.Clone(cred.Addresses)}
	if len(opts.Addresses) > 0 {
		c.addresses = slices.Clone(opts.Addresses)
	}
	agent := opts.Agent != nil && len(opts.Addresses) == 0 && opts.Agent.there()
	if len(c.addresses) == 0 && !agent {
		return nil, fleet.Errorf(fleet.Invalid, "the credential of %s contains no address", cred.Operator).
			WithHint("specify a voter with --connect IP:PORT or FLEET_ADDRESS")
	}
	rand.Shuffle(len(c.addresses), func(i, j int) { c.addresses[i], c.addresses[j] = c.addresses[j], c.addresses[i] })
	if agent {
		c.addresses = append(c.addresses, throughAgent) // the last to try
	}

	// The connection that is opened here is the first that HTTP will use:
	// errors of reaching anybody are found before a request is made.
	ctx, cancel := context.WithTimeout(ctx, opts.Timeout)
	defer cancel()
	first, err := c.dial(ctx)
	if err != nil {
		return nil, err
	}
	ready := make(chan net.Conn, 1)
	ready <- first
	c.ready = ready
	c.http = &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			select {
			case conn := <-ready:
				return conn, nil
			default:
				return c.dial(ctx)
			}
		},
		DisableCompression:  true,
		MaxConnsPerHost:     8,
		MaxIdleConnsPerHost: 2,
		IdleConnTimeout:     time.Minute,

		MaxResponseHeaderBytes: 16 << 10,
		// A request answers within its operation's timeout; a stream begins at once.
		ResponseHeaderTimeout: longestOperation,
	}, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	return c, nil
}

// Close closes the connections.
func (c *Client) Close() {
	select {
	case conn := <-c.ready:
		_ = conn.Close() // nothing was sent
	default:
	}
	c.http.CloseIdleConnections()
}

// Fleet is the ID of the fleet that is spoken to.
func (c *Client) Fleet() fleet.ID { return c.cred.Fleet }

// FleetName is its name.
func (c *Client) FleetName() string { return c.cred.Name }

// Operator is who speaks.
func (c *Client) Operator() fleet.OperatorName { return c.cred.Operator }

// Node is the quorum host that answered last.
func (c *Client) Node() fleet.NodeID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.node
}

// AskFrom is from how many hosts on a person is to be asked, by the host that answered
// last; 0 when it does not say.
func (c *Client) AskFrom() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.askFrom
}

// Limited reports whether the operator's permissions came only from roles when the
// last connection was opened. Reads then return only what those roles allow.
func (c *Client) Limited() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.limited
}

// Quorum is where the voters answer, as the host says that answered last.
func (c *Client) Quorum() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.quorum)
}

// dial tries the addresses in order until one answers and accepts the operator.
func (c *Client) dial(ctx context.Context) (net.Conn, error) {
	c.mu.Lock()
	addresses := slices.Clone(c.addresses)
	c.mu.Unlock()
	skip, _ := ctx.Value(skipKey{}).(map[string]bool)
	addresses = slices.DeleteFunc(addresses, func(addr string) bool { return skip[addr] })
	var r reached
	if i := slices.Index(addresses, throughAgent); i > 0 {
		r = c.dialBoth(ctx, slices.Delete(addresses, i, i+1))
	} else {
		r = c.dialEach(ctx, addresses) // without the agent, or after it was the way the last time
	}
	if r.conn == nil {
		return nil, c.noneAnswered(r.failures)
	}
	c.prefer(r.addr, r.conn.Peer.Node, r.quorum)
	return r.conn, nil
}

// dialEach tries addresses in order until one answers and accepts the operator.
// One that has not answered after a moment is not waited for alone: hosts that
// are gone without a word must not take their time one after the other.
func (c *Client) dialEach(ctx context.Context, addresses []string) (r reached) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type attempt struct {
		index  int
		conn   *transport.Conn
		quorum []string
		err    error
	}
	attempts := make(chan attempt, len(addresses))
	errs := make([]error, len(addresses))
	begun, under := 0, 0
	next := time.NewTimer(0)
	defer next.Stop()
	for begun < len(addresses) || under > 0 {
		select {
		case <-next.C:
			if i := begun; i < len(addresses) {
				begun++
				under++
				next.Reset(patience)
				go func() { // awaited below
					conn, quorum, err := c.dialOne(ctx, addresses[i])
					attempts <- attempt{i, conn, quorum, err}
				}()
			}
		case a := <-attempts:
			under--
			switch errs[a.index] = a.err; {
			case a.err == nil && r.conn == nil:
				r = reached{conn: a.conn, addr: addresses[a.index], quorum: a.quorum}
				cancel()
			case a.err == nil:
				_ = a.conn.Close() // another was faster: nothing was asked over this one
			}
			if r.conn != nil || ctx.Err() != nil {
				begun = len(addresses)
			}
			next.Reset(0)
		}
	}
	if r.conn != nil {
		return r
	}
	for i, err := range errs {
		if err != nil {
			r.failures = append(r.failures, dialFailure{addresses[i], err})
		}
	}
	return r
}

func (c *Client) dialOne(ctx context.Context, addr string) (_ *transport.Conn, quorum []string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	began := time.Now() // elapsed time, not the fleet's
	late := func(err error) error {
		var timeout net.Error
		if kind := fleet.KindOf(err); kind != fleet.Other && kind != fleet.Unavailable {
			return err // an answer
		}
		if ctx.Err() != nil || errors.As(err, &timeout) && timeout.Timeout() {
			return fleet.Errorf(fleet.Unavailable, "no response within %s", time.Since(began).Round(100*time.Millisecond))
		}
		return err
	}
	conn, err := transport.DialAPI(ctx, c.dialer(addr), addr, c.cred.Fleet, "", c.opts.Now)
	var agent agentError
	switch {
	case errors.As(err, &agent):
		return nil, nil, agent
	case errors.Is(err, io.EOF):
		return nil, nil, errHungUp
	case err != nil:
		return nil, nil, late(err)
	}
	c.fence(ctx, conn, addr)
	w, err := greet(ctx, conn, c.cred, c.opts.Now())
	if err == nil {
		err = c.judge(ctx, conn, w)
	}
	if err != nil {
		_ = conn.Close() // the other error is the one that matters
		return nil, nil, late(err)
	}
	c.hear(conn.Peer.Node, w.Time)
	c.mu.Lock()
	c.askFrom, c.limited = w.AskFrom, w.Limited
	c.mu.Unlock()
	return conn, w.Quorum[:min(len(w.Quorum), maxQuorum)], nil
}

// prefer makes addr the first to try, and the voters' addresses the last,
// unless the caller named addresses: those may be the only ones that lead
// anywhere from here.
func (c *Client) prefer(addr string, node fleet.NodeID, quorum []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.node, c.quorum = node, quorum
	if len(c.opts.Addresses) == 0 {
		for _, q := range quorum {
			if !slices.Contains(c.addresses, q) && len(c.addresses) < maxAddresses {
				c.addresses = append(c.addresses, q)
			}
		}
	}
	c.addresses = append([]string{addr}, slices.DeleteFunc(c.addresses, func(a string) bool { return a == addr })...)
}

// Address is the one that answered last.
func (c *Client) Address() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.addresses[0]
}

// avoid drops the idle connections and makes the address that answered last
// the last to try.
func (c *Client) avoid() {
	c.mu.Lock()
	c.addresses = append(slices.Clone(c.addresses[1:]), c.addresses[0])
	c.mu.Unlock()
	c.http.CloseIdleConnections()
}

// errHungUp is what a host does that has nobody to pass an operator on to. It
// could be no host of the fleet at all.
var errHungUp = errors.New("connection closed without a response; the host may be a non-voter that cannot reach any voter")

// silent can be found by errors.Is and prints nothing.
type silent struct{ error }

func (silent) Error() string   { return "" }
func (s silent) Unwrap() error { return s.error }

type dialFailure struct {
	addr string
	err  error
}

// decided reports that a host of the fleet spoke about the operator. What the
// agent of this host says is not that.
func (f dialFailure) decided() bool {
	switch fleet.KindOf(f.err) {
	case fleet.Unauthenticated, fleet.Expired, fleet.Denied, fleet.Throttled:
		return !f.ofAgent()
	}
	return false
}

func (f dialFailure) ofAgent() bool {
	var of agentError
	return errors.As(f.err, &of)
}

// noneAnswered is the one error for several addresses. What a host of the
// fleet said about the operator counts more than that another was not reached.
func (c *Client) noneAnswered(failures []dialFailure) error {
	var chosen *fleet.Error
	var hint string
	for _, f := range failures {
		var e *fleet.Error
		if errors.As(f.err, &e) && f.decided() && chosen == nil {
			chosen, hint = e, fleet.HintOf(f.err)
		}
	}
	var text strings.Builder
	for _, f := range failures {
		fmt.Fprintf(&text, "\n  %s: %s", f.addr, f.err)
	}
	if chosen != nil {
		if len(failures) == 1 {
			return fleet.Errorf(chosen.Kind, "%s: %s", failures[0].addr, failures[0].err).WithHint("%s", hint)
		}
		if addrs := sameAnswer(failures); addrs != nil {
			return fleet.Errorf(chosen.Kind, "no voter of %s accepts %s: %s (tried: %s)",
				c.cred.Name, c.cred.Operator, failures[0].err, strings.Join(addrs, ", ")).WithHint("%s", hint)
		}
		return fleet.Errorf(chosen.Kind, "no voter of %s accepts %s:%s", c.cred.Name, c.cred.Operator, text.String()).
			WithHint("%s", hint)
	}
	e := fleet.Errorf(fleet.NoQuorum, "no voter of %s is reachable:%s", c.cred.Name, text.String())
	e.Err = silent{errNoneAnswered}
	for _, f := range failures {
		var stolen noVoter
		if f.ofAgent() && fleet.KindOf(f.err) == fleet.Denied || errors.As(f.err, &stolen) {
			return e.WithHint("%s", fleet.HintOf(f.err))
		}
	}
	return e.WithHint("check that the hosts are running (fleet status on one of them) and that this machine can reach the port; " +
		"to try another address, use --connect IP:PORT")
}

// sameAnswer is the addresses of failures that all say the same; else nil.
func sameAnswer(failures []dialFailure) []string {
	var addrs []string
	for _, f := range failures {
		if f.err.Error() != failures[0].err.Error() {
			return nil
		}
		addrs = append(addrs, f.addr)
	}
	return addrs
}

// CallStale is Call for a read that need not ask the quorum.
func (c *Client) CallStale(ctx context.Context, operation string, req, resp any) error {
	return c.call(ctx, operation, req, resp, true)
}

// Call makes one request. resp may be nil; req nil is the empty request.
// Mutations are signed; what may be repeated is repeated until the timeout:
// reads always, mutations with the same proof.
func (c *Client) Call(ctx context.Context, operation string, req, resp any) error {
	return c.call(ctx, operation, req, resp, c.opts.Stale)
}

func (c *Client) call(ctx context.Context, operation string, req, resp any, stale bool) error {
	op, ok := ops.Lookup(operation)
	if !ok {
		return fleet.Errorf(fleet.Invalid, "there is no operation %q", operation)
	}
	body, err := encode(req)
	if err == nil && operation == ops.SendCommand.Name {
		body, err = c.bindBody(ctx, body)
	}
	if err != nil {
		return err
	}
	var proof []byte
	if op.Class == ops.Signed {
		if proof, err = c.sign(ctx, operation, body); err != nil {
			return err
		}
	}
	if d, ok := req.(*defining); ok {
		if body, err = d.envelope(body); err != nil {
			return err
		}
	}
	if _, bounded := ctx.Deadline(); !bounded {
		timeout := c.opts.Timeout
		if operation == ops.ChangeQuorum.Name {
			timeout = max(timeout, longestOperation)
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, timeout, fleet.Errorf(fleet.Unknown, "timed out after %s", timeout))
		defer cancel()
	}
	r := request{operation, body, proof, stale}
	answer, err := c.repeat(ctx, func(ctx context.Context) ([]byte, error) { return c.once(ctx, r) })
	if err != nil && operation == ops.SendCommand.Name {
		return explainOldVoters(body, err)
	}
	if err != nil {
		return err
	}
	if resp == nil {
		return nil
	}
	if err := json.Unmarshal(answer, resp); err != nil {
		return fmt.Errorf("response to %s: %w", operation, err)
	}
	return nil
}

func encode(req any) ([]byte, error) {
	if req == nil {
		return []byte("{}"), nil
	}
	body, err := json.Marshal(req)
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", req, err)
	}
	return body, nil
}

// sign makes the proof of one mutation.
func (c *Client) sign(ctx context.Context, operation string, body []byte) ([]byte, error) {
	now, err := c.FleetTime(ctx)
	if err != nil {
		return nil, err
	}
	return newProof(ctx, c.cred, operation, fleet.Sum(body), now), nil
}

// repeat calls f until it succeeds, fails for good or the time is up.
func (c *Client) repeat(ctx context.Context, f func(context.Context) ([]byte, error)) ([]byte, error) {
	backoff := firstBackoff
	var told error            // the last error that says more than that time ran out
	skip := map[string]bool{} // addresses of hosts that said that there is no quorum: each has waited for one
	ctx = context.WithValue(ctx, skipKey{}, skip)
	for {
		answer, err := f(ctx)
		if err == nil {
			return answer, nil
		}
		if len(skip) > 0 && fleet.KindOf(err) == fleet.Expired {
			return nil, told // a voter has accepted this machine's clock, so its answer says more
		}
		if told == nil || ctx.Err() == nil && !(len(skip) > 0 && errors.Is(err, errNoneAnswered)) {
			told = err
		}
		if fleet.KindOf(err) == fleet.NoQuorum {
			if len(skip) > 0 && errors.Is(err, errNoneAnswered) {
				return nil, told
			}
			if !errors.Is(err, errNoneAnswered) {
				if len(skip) == 0 {
					var cancel context.CancelFunc
					ctx, cancel = context.WithTimeout(ctx, otherVoters)
					defer cancel()
				}
				skip[c.Address()] = true
			}
		}
		if !again(err) || ctx.Err() != nil {
			return nil, told
		}
		pause := backoff/2 + rand.N(backoff/2)
		if after := fleet.RetryAfterOf(err); after > 0 {
			// The host works, and says when: asking others instead would only
			// spread what is too much. Those that were refused together shall not
			// return together.
			pause = max(pause, after+rand.N(after/2+1))
			if deadline, bounded := ctx.Deadline(); bounded && time.Until(deadline) < pause {
				return nil, told
			}
		} else {
			c.avoid()
		}
		if !sleep.For(ctx, pause) {
			return nil, told
		}
		backoff = min(2*backoff, longestBackoff)
	}
}

// skipKey is the key of the addresses that a call does not try again.
type skipKey struct{}

// errNoneAnswered is in the chain of the error that no address answered.
var errNoneAnswered = errors.New("no address responded")

// again reports whether the same request may succeed later or elsewhere.
func again(err error) bool {
	switch fleet.KindOf(err) {
	case fleet.Unavailable, fleet.Unknown, fleet.NoQuorum, fleet.NotLeader:
		return true
	case fleet.Throttled:
		return fleet.RetryAfterOf(err) > 0
	}
	return false
}

// request is what is sent, once or again.
type request struct {
	operation string
	body      []byte
	proof     []byte // nil for reads
	stale     bool
}

func (c *Client) once(ctx context.Context, r request) ([]byte, error) {
	res, err := c.post(ctx, r)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written
	answer, err := bounded.Read(res.Body, maxAnswer)
	if fleet.KindOf(err) == fleet.TooLarge {
		return nil, fleet.Errorf(fleet.TooLarge, "the response to %s exceeds %d bytes", r.operation, maxAnswer)
	}
	if err != nil && ctx.Err() != nil {
		return nil, noAnswer(ctx, r)
	}
	if err != nil {
		return nil, fleet.Errorf(fleet.Unknown, "connection closed during the response: %w", err)
	}
	return answer, nil
}

// post sends one request and answers the response of a success.
func (c *Client) post(ctx context.Context, r request) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://fleet"+PathPrefix+r.operation, bytes.NewReader(r.body))
	if err != nil {
		return nil, fmt.Errorf("make request: %w", err)
	}
	req.Header.Set("Content-Type", "application/json")
	c.setAuditHeaders(req)
	if r.stale {
		req.Header.Set(ConsistencyHeader, ConsistencyStale)
	}
	if r.operation == ops.CreateBackup.Name || r.operation == ops.GetTrust.Name {
		req.Header.Set(LevelHeader, fmt.Sprint(entry.MaxLevel))
	}
	if r.proof != nil {
		req.Header.Set(ProofHeader, base64.RawURLEncoding.EncodeToString(r.proof))
	}
	res, err := c.http.Do(req)
	if err != nil {
		return nil, sendError(ctx, r, err)
	}
	if res.StatusCode/100 != 2 {
		defer res.Body.Close() //nolint:errcheck // nothing is written
		b, err := bounded.Excerpt(res.Body, maxError)
		if err != nil {
			return nil, fleet.Errorf(fleet.Unknown, "connection closed during the response: %w", err)
		}
		refused := explainOldVoter(r.operation, ParseError(res.StatusCode, b))
		if refused.Kind == fleet.Throttled {
			refused.RetryAfter = retryAfter(res.Header.Get("Retry-After"))
		}
		return nil, refused
	}
	return res, nil
}

// noAnswer says why waiting for an answer ended with the context.
func noAnswer(ctx context.Context, r request) error {
	cause := context.Cause(ctx)
	var e *fleet.Error
	switch {
	case r.operation == ops.WatchCommand.Name && errors.As(cause, &e):
		return e
	case errors.Is(ctx.Err(), context.Canceled):
		e = fleet.Errorf(fleet.Unknown, "interrupted while waiting for the response to %s", r.operation)
	case errors.As(cause, &e):
		e = fleet.Errorf(e.Kind, "no response to %s: %s", r.operation, e.Message)
	default:
		e = fleet.Errorf(fleet.Unknown, "timed out waiting for the response to %s", r.operation)
	}
	if r.proof != nil {
		return e.WithHint("the operation may have succeeded: check before you retry")
	}
	return e.WithHint("increase --timeout, or use --stale if one host's local state is enough")
}

// sendError classifies what went wrong between sending and the answer.
func sendError(ctx context.Context, r request, err error) error {
	var e *fleet.Error
	switch {
	case ctx.Err() != nil && errors.Is(err, context.Cause(ctx)):
		return noAnswer(ctx, r)
	case errors.As(err, &e):
		return e // of dial: nothing was sent
	case ctx.Err() != nil:
		return noAnswer(ctx, r)
	}
	return fleet.Errorf(fleet.Unknown, "connection closed before the response: %w", unwrapURL(err))
}
