package devfleet

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet/node"
	"fleet/node/api/client"
	"fleet/node/cluster/enrollment"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/ssm"
	"fleet/node/system/process"
	"fleet/node/transport"
	"fleet/node/trust/ticket"
)

const (
	waitTimeout = time.Minute      // bounds every wait for a condition
	alertWait   = 10 * time.Second // bounds the wait for the TLS alert that rejects a handshake
)

// await waits until a condition holds.
func await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	deadline := time.NewTimer(waitTimeout)
	defer deadline.Stop()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for !holds() {
		select {
		case <-tick.C:
		case <-deadline.C:
			t.Fatalf("timed out after %s waiting until: %s", waitTimeout, what)
		}
	}
}

// retryable reports whether err is transient, as during a leader change on a busy machine.
func retryable(err error) bool {
	switch fleet.KindOf(err) {
	case fleet.NoQuorum, fleet.NotLeader, fleet.Unavailable, fleet.Unknown:
		return true
	}
	return false
}

// witness wraps the process starter and counts every start by host and command.
type witness struct {
	mu   sync.Mutex
	runs map[string]int
}

func (w *witness) start(ctx context.Context, spec process.Spec) (process.Exit, error) {
	env := map[string]string{}
	for _, v := range spec.Env {
		name, value, _ := strings.Cut(v, "=")
		env[name] = value
	}
	w.mu.Lock()
	w.runs[env["FLEET_NODE_ID"]+" "+env["FLEET_COMMAND_ID"]]++
	w.mu.Unlock()
	return process.Run(ctx, spec)
}

// of returns how often a host started a command.
func (w *witness) of(host fleet.NodeID, command fleet.CommandID) int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.runs[string(host)+" "+string(command)]
}

// all returns the total number of processes started.
func (w *witness) all() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	sum := 0
	for _, n := range w.runs {
		sum += n
	}
	return sum
}

// scene is a test fleet with an operator's client and a count of started processes.
type scene struct {
	*Fleet
	seen   witness
	dir    string         // scratch directory for commands
	client *client.Client // the operator's client
}

// newScene starts three voters and two agents, and runs a command on each. That gives every
// host fleet time and verifies that starts are counted.
func newScene(t *testing.T) *scene {
	t.Helper()
	s := &scene{seen: witness{runs: map[string]int{}}, dir: t.TempDir()}
	level := slog.LevelError
	if os.Getenv("FLEET_TEST_LOG") != "" {
		level = slog.LevelDebug
	}
	var err error
	s.Fleet, err = Start(t.Context(), Options{
		Dir: filepath.Join(t.TempDir(), "fleet"), Nodes: 5, Quorum: 3, Starter: s.seen.start,
		Logger: slog.New(slog.NewTextHandler(t.Output(), &slog.HandlerOptions{Level: level})),
	})
	testcheck.NoError(t, err)
	t.Cleanup(func() {
		if err := s.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	})
	s.connect(t)
	var all []fleet.NodeID
	for _, n := range s.Nodes() {
		all = append(all, n.ID())
	}
	id := s.send(t, s.sign(t, "SendCommand", s.script("true", all...)))
	s.finished(t, id)
	for _, n := range s.Nodes() {
		if got := s.seen.of(n.ID(), id); got != 1 {
			t.Fatalf("the witness saw %s run the first command %d times", n.Name(), got)
		}
	}
	return s
}

// connect opens the operator's connection, or reopens it after the voters restart.
func (s *scene) connect(t *testing.T) {
	t.Helper()
	if s.client != nil {
		s.client.Close()
	}
	await(t, "the operator reaches the quorum", func() bool {
		c, err := client.Open(t.Context(), s.Credential(), client.Options{Timeout: waitTimeout})
		if err == nil {
			s.client = c
		}
		return err == nil
	})
	t.Cleanup(s.client.Close)
}

func (s *scene) call(t *testing.T, operation string, req, resp any) {
	t.Helper()
	if err := s.client.Call(t.Context(), operation, req, resp); err != nil {
		t.Fatalf("%s: %v", operation, err)
	}
}

// host is a running node by its name.
func (s *scene) host(name string) *node.Node {
	for _, n := range s.Nodes() {
		if n.Name() == name {
			return n
		}
	}
	return nil
}

func (s *scene) voters() []*node.Node {
	return slices.DeleteFunc(s.Nodes(), func(n *node.Node) bool { return parseNodeIndex(n.Name()) > s.opts.Quorum })
}

// request is an operator's signed request in wire format.
type request struct {
	operation   string
	body, proof []byte
}

// proof returns the operator's unsigned proof for a body, with a fresh nonce.
func (s *scene) proof(t *testing.T, operation string, body []byte) identity.Proof {
	t.Helper()
	p := identity.Proof{
		Fleet: s.cred.Fleet, Operator: s.cred.Operator, Key: s.cred.Key.Public().ID(), Operation: operation,
		Body: fleet.Sum(body), NotAfter: time.Now().Add(client.ProofValid).UnixNano(),
	}
	if _, err := rand.Read(p.Nonce[:]); err != nil {
		t.Fatal(err)
	}
	return p
}

func (s *scene) sign(t *testing.T, operation string, req any) request {
	t.Helper()
	body, err := json.Marshal(req)
	testcheck.NoError(t, err)
	return request{operation, body, identity.SignProof(s.cred.Key, s.proof(t, operation, body))}
}

// script is a request to run a script on hosts.
func (s *scene) script(script string, hosts ...fleet.NodeID) ssm.SendCommandRequest {
	content, _, _ := document.Builtin("AWS-RunShellScript")
	req := ssm.SendCommandRequest{
		DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
		Parameters: map[string][]string{"commands": {script}}, TimeoutSeconds: 600, MaxConcurrency: "100%", MaxErrors: "100%",
	}
	for _, id := range hosts {
		req.InstanceIds = append(req.InstanceIds, string(id))
	}
	return req
}

// send submits a request as the operator and returns the command ID.
func (s *scene) send(t *testing.T, r request) fleet.CommandID {
	t.Helper()
	id, err := s.sendTo(t, s.voters()[0].Address(), r)
	testcheck.NoError(t, err)
	return id
}

// sendTo submits a request to one quorum member, and retries transient errors.
func (s *scene) sendTo(t *testing.T, addr string, r request) (id fleet.CommandID, err error) {
	t.Helper()
	await(t, "the quorum decides a request", func() bool {
		var d *rawClient
		if d, err = enter(t.Context(), addr, s.Credential(), fleet.KeyID{}); err != nil {
			return !retryable(err)
		}
		defer d.conn.Close() //nolint:errcheck // the answer was read
		var b []byte
		if b, err = d.post(r); err == nil {
			id = commandOf(t, b)
		}
		return !retryable(err)
	})
	return id, err
}

func commandOf(t *testing.T, answer []byte) fleet.CommandID {
	t.Helper()
	var sent ssm.SendCommandResult
	testcheck.NoError(t, json.Unmarshal(answer, &sent))
	return fleet.CommandID(sent.Command.CommandId)
}

// states returns the state and details of each of a command's targets.
func (s *scene) states(t *testing.T, id fleet.CommandID) map[fleet.NodeID]string {
	t.Helper()
	var list ssm.ListCommandInvocationsResult
	s.call(t, "ListCommandInvocations", ssm.ListCommandInvocationsRequest{CommandId: string(id)}, &list)
	states := map[fleet.NodeID]string{}
	for _, inv := range list.CommandInvocations {
		states[fleet.NodeID(inv.InstanceId)] = strings.TrimSpace(inv.Status + " " + inv.TraceOutput)
	}
	return states
}

// finished waits until every target of a command has succeeded.
func (s *scene) finished(t *testing.T, id fleet.CommandID) {
	t.Helper()
	await(t, "the command succeeds on every target", func() bool {
		states := s.states(t, id)
		for host, state := range states {
			if state != "Success" && state != "Pending" && state != "InProgress" {
				t.Fatalf("command %s is %s on %s", id, state, host)
			}
			if state != "Success" {
				return false
			}
		}
		return len(states) > 0
	})
}

// image returns a dump of all committed state that an operator can read.
func (s *scene) image(t *testing.T) string {
	t.Helper()
	var all struct {
		Nodes       []fleet.NodeView
		Activations []ssm.Activation
		Commands    []ssm.Command
		Invocations []ssm.CommandInvocation
		Trust       fleet.GetTrustResult
		Roles       map[fleet.NodeID]string
		Threshold   int
	}
	var nodes fleet.DescribeNodesResult
	s.call(t, "DescribeNodes", fleet.DescribeNodesRequest{Brief: true}, &nodes)
	all.Nodes = nodes.Nodes
	for i := range all.Nodes {
		all.Nodes[i].ReportedOffline = 0 // time alone sets it, for the hosts that never started
	}
	var activations ssm.DescribeActivationsResult
	s.call(t, "DescribeActivations", ssm.DescribeActivationsRequest{MaxResults: 50}, &activations)
	all.Activations = activations.ActivationList
	var commands ssm.ListCommandsResult
	s.call(t, "ListCommands", ssm.ListCommandsRequest{MaxResults: 50}, &commands)
	all.Commands = commands.Commands
	for _, c := range all.Commands {
		var list ssm.ListCommandInvocationsResult
		s.call(t, "ListCommandInvocations", ssm.ListCommandInvocationsRequest{CommandId: c.CommandId, MaxResults: 50}, &list)
		all.Invocations = append(all.Invocations, list.CommandInvocations...)
	}
	if nodes.NextToken+activations.NextToken+commands.NextToken != "" {
		t.Fatal("the image of this fleet needs more than a page")
	}
	s.call(t, "GetTrust", fleet.GetTrustRequest{}, &all.Trust)
	var quorum fleet.DescribeQuorumResult
	s.call(t, "DescribeQuorum", fleet.DescribeQuorumRequest{}, &quorum)
	all.Threshold, all.Roles = quorum.Threshold, map[fleet.NodeID]string{}
	for _, m := range quorum.Members {
		all.Roles[m.InstanceId] = m.Role
	}
	b, err := json.MarshalIndent(all, "", " ")
	testcheck.NoError(t, err)
	return string(b)
}

// unchanged fails the test if two state dumps differ.
func unchanged(t *testing.T, before, after string) {
	t.Helper()
	was, is := strings.Split(before, "\n"), strings.Split(after, "\n")
	for i := range min(len(was), len(is)) {
		if was[i] != is[i] {
			t.Errorf("the state changed: line %d was %s, is %s", i, was[i], is[i])
			return
		}
	}
	if len(was) != len(is) {
		t.Errorf("the state changed: it had %d lines and has %d", len(was), len(is))
	}
}

// rawClient is a low-level API connection for replaying requests. The real client signs every
// request again.
type rawClient struct {
	conn *transport.Conn
	r    *bufio.Reader
}

// enter connects and authenticates with cred. A nonzero key overrides the key ID that the
// proof claims.
func enter(ctx context.Context, addr string, cred identity.Credential, key fleet.KeyID) (_ *rawClient, err error) {
	conn, err := transport.DialAPI(ctx, nil, addr, cred.Fleet, "", nil)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, conn.Close())
		}
	}()
	if err := conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		return nil, err
	}
	binding, err := client.Binding(conn.ConnectionState())
	if err != nil {
		return nil, err
	}
	if err := wire.WriteFrame(conn, identity.SignProof(cred.Key, identity.Proof{
		Fleet: cred.Fleet, Operator: cred.Operator, Key: key, Operation: identity.OperationConnect, Body: binding,
		NotAfter: time.Now().Add(client.ProofValid).UnixNano(),
	})); err != nil {
		return nil, err
	}
	b, err := wire.ReadFrame(conn, client.MaxPreamble)
	if err != nil {
		return nil, fleet.Errorf(fleet.Unavailable, "no welcome: %w", err)
	}
	var w client.Welcome
	if err := wire.Unmarshal(b, &w); err != nil {
		return nil, err
	}
	if !w.OK {
		return nil, fleet.Errorf(w.Kind, "%s", w.Message)
	}
	return &rawClient{conn, bufio.NewReader(conn)}, nil
}

func (d *rawClient) post(r request) ([]byte, error) {
	req, err := http.NewRequest(http.MethodPost, "http://fleet"+client.PathPrefix+r.operation, bytes.NewReader(r.body))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set(client.ProofHeader, base64.RawURLEncoding.EncodeToString(r.proof))
	if err := req.Write(d.conn); err != nil {
		return nil, err
	}
	res, err := http.ReadResponse(d.r, req)
	if err != nil {
		return nil, fleet.Errorf(fleet.Unknown, "no answer: %w", err)
	}
	b, err := io.ReadAll(res.Body)
	if err = errors.Join(err, res.Body.Close()); err != nil {
		return nil, err
	}
	if res.StatusCode != http.StatusOK {
		return nil, client.ParseError(res.StatusCode, b)
	}
	return b, nil
}

// loot holds the keys from a compromised host's data directory.
type loot struct {
	info           *enrollment.Fleet
	agent          *enrollment.Identity
	quorum, issuer *enrollment.Identity // nil on an ordinary host
	trust          *identity.Trust
}

func (s *scene) steal(t *testing.T, name string) loot {
	t.Helper()
	dir, info, err := enrollment.OpenDir(s.dataDir(parseNodeIndex(name)))
	testcheck.NoError(t, err)
	l := loot{info: info}
	if l.agent, err = dir.LoadIdentity(enrollment.Agent); err != nil {
		t.Fatal(err)
	}
	if l.trust, err = dir.Trust(info.Root()); err != nil {
		t.Fatal(err)
	}
	if parseNodeIndex(name) > s.opts.Quorum {
		return l
	}
	if l.quorum, err = dir.LoadIdentity(enrollment.Quorum); err != nil {
		t.Fatal(err)
	}
	if l.issuer, err = dir.LoadIdentity(enrollment.Issuer); err != nil {
		t.Fatal(err)
	}
	return l
}

// thief connects with a stolen identity, bypassing the client-side checks in transport and rpc.
type thief struct {
	loot
	as   fleet.Role
	key  identity.PrivateKey // the stolen private key
	cert tls.Certificate
	rpc  *rpc.Client
}

func (s *scene) thief(t *testing.T, l loot, as fleet.Role, id *enrollment.Identity) *thief {
	t.Helper()
	th := &thief{loot: l, as: as, key: id.Key, cert: id.TLS()}
	addrs := map[fleet.NodeID]string{}
	for _, n := range s.Nodes() {
		addrs[n.ID()] = n.Address()
	}
	th.rpc = rpc.NewClient(func(ctx context.Context, to fleet.NodeID, role fleet.Role) (net.Conn, error) {
		return dialTLS(ctx, addrs[to], transport.RPC, role.String()+"."+string(to), &th.cert)
	})
	t.Cleanup(func() {
		if err := th.rpc.Close(); err != nil {
			t.Error(err)
		}
	})
	return th
}

// dialTLS opens a connection without any check. cert may be nil.
func dialTLS(ctx context.Context, addr string, p transport.Proto, name string, cert *tls.Certificate) (*tls.Conn, error) {
	return dialTLSFrom(ctx, nil, addr, p, name, cert)
}

func dialTLSFrom(ctx context.Context, from net.Addr, addr string, p transport.Proto, name string, cert *tls.Certificate) (*tls.Conn, error) {
	raw, err := (&net.Dialer{Timeout: waitTimeout, LocalAddr: from}).DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	cfg := &tls.Config{MinVersion: tls.VersionTLS13, ServerName: name, NextProtos: []string{string(p)}, InsecureSkipVerify: true}
	if cert != nil {
		cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
	}
	conn := tls.Client(raw, cfg)
	if err := conn.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	return conn, nil
}

// expectRejected returns an error unless the host rejects the identity in the TLS handshake.
// In TLS 1.3 the rejection arrives as an alert after the client's side of the handshake.
func expectRejected(ctx context.Context, addr string, p transport.Proto, name string, cert *tls.Certificate) error {
	conn, err := dialTLS(ctx, addr, p, name, cert)
	if err == nil {
		defer conn.Close() //nolint:errcheck // it is refused
		if err := conn.SetDeadline(time.Now().Add(alertWait)); err != nil {
			return err
		}
		var n int
		if n, err = conn.Read(make([]byte, 1)); n > 0 {
			return errors.New("the host answered")
		}
	}
	var refused *net.OpError
	if !errors.As(err, &refused) || refused.Op != "remote error" {
		return fmt.Errorf("not refused by an alert: %w", err)
	}
	return nil
}

// impersonate replaces a host with the attacker's listener, and returns the deliveries that it
// receives.
func (s *scene) impersonate(t *testing.T, name string, l loot) <-chan *rpc.DeliverRequest {
	t.Helper()
	n := s.host(name)
	testcheck.NoError(t, n.Stop(t.Context()))
	port, err := portAt(n.Address())
	testcheck.NoError(t, err)
	cert := l.agent.TLS()
	log := slog.New(slog.DiscardHandler)
	tr, err := transport.New(transport.Config{
		Fleet: l.info.Fleet, Listener: port.tcp, Packet: port.udp, Agent: func() *tls.Certificate { return &cert }, Logger: log,
	})
	testcheck.NoError(t, err)
	delivered := make(chan *rpc.DeliverRequest, 16)
	server := rpc.NewServer(log, rpc.Methods, func(c net.Conn) (identity.Peer, bool) { return c.(*transport.Conn).Peer, true })
	deliver := func(_ context.Context, _ identity.Peer, req *rpc.DeliverRequest) (*rpc.DeliverResponse, error) {
		select {
		case delivered <- req:
		default:
		}
		return &rpc.DeliverResponse{State: rpc.DeliverAccepted}, nil
	}
	rpc.MethodDeliver.Handle(server, deliver)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	listener := tr.Listener(transport.RPC)
	wg.Go(func() {
		if err := tr.Run(ctx); err != nil {
			t.Error(err)
		}
	})
	wg.Go(func() {
		if err := server.Serve(ctx, listener); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(func() { cancel(); wg.Wait() })
	return delivered
}

// portAt binds the address of a stopped node.
func portAt(addr string) (*port, error) {
	tcp, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, err
	}
	udp, err := net.ListenPacket("udp", addr)
	if err != nil {
		return nil, errors.Join(err, tcp.Close())
	}
	return &port{tcp, udp}, nil
}

// order is a genuine command that stays in progress during an attack. It blocks on the honest
// target, and its delivery to the other target was intercepted.
type order struct {
	request
	id      fleet.CommandID
	targets []fleet.NodeID // ascending, as in the ticket
	caught  *rpc.DeliverRequest
	signed  *ticket.Signed // the intercepted ticket
	release func()         // lets the command end
}

// order sends a command to an honest host and to the compromised one.
func (s *scene) order(t *testing.T, honest, held fleet.NodeID, delivered <-chan *rpc.DeliverRequest) *order {
	t.Helper()
	gate := filepath.Join(s.dir, "gate")
	o := &order{targets: []fleet.NodeID{honest, held}}
	o.release = sync.OnceFunc(func() {
		if err := os.WriteFile(gate, nil, 0o600); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(o.release)
	slices.Sort(o.targets)
	o.request = s.sign(t, "SendCommand", s.script(fmt.Sprintf("until [ -e '%s' ]; do sleep 0.05; done", gate), honest, held))
	o.id = s.send(t, o.request)
	select {
	case o.caught = <-delivered:
	case <-time.After(waitTimeout):
		t.Fatal("the thief was not given the command")
	}
	var err error
	if o.signed, err = ticket.ParseSigned(o.caught.Ticket); err != nil {
		t.Fatal(err)
	}
	await(t, "both targets have accepted the command", func() bool {
		states := s.states(t, o.id)
		return states[honest] == "InProgress" && states[held] == "InProgress" && s.seen.of(honest, o.id) == 1
	})
	return o
}
