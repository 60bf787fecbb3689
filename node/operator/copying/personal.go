package copying

// A copy as another account than root opens a session on each host, because the agent itself
// would write as root. Hosts do not pass the data on, and each is tried once.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"golang.org/x/crypto/ssh"

	"fleet/node/lib/bounded"
	"fleet/node/operator/sessions"
	"fleet/node/protocol/filecopy"
)

const (
	maxSessions      = 16 // at a time
	maxSessionResult = 16 << 20
)

// sessionCopy is a copy through sessions.
type sessionCopy struct {
	*Copy
	request filecopy.SessionOrder

	// transfer is the client's side of the protocol with one host.
	transfer func(ctx context.Context, h *Host, conn net.Conn) error
}

// distributeInSessions is distribute for a copy in sessions.
func (c *Copy) distributeInSessions(ctx context.Context, source *filecopy.Source, uplink *filecopy.Uplink) error {
	s := &sessionCopy{Copy: c}
	s.request = filecopy.SessionOrder{
		Destination: c.Destination,
		Owner:       c.Owner,
		Mode:        c.Mode,
		Exclude:     c.Exclude,
		Delete:      c.Delete,
		DryRun:      c.DryRun,
		Manifest:    source.Digest().String(),
	}
	ignoreProgress := func(int64) {}
	s.transfer = func(ctx context.Context, _ *Host, conn net.Conn) error {
		return source.Serve(ctx, conn, uplink, ignoreProgress)
	}

	err := s.runAll(ctx)
	c.result.Sent = uplink.Sent.Load()
	return err
}

// collectInSessions is collect for a copy in sessions.
func (c *Copy) collectInSessions(ctx context.Context, dir *os.Root, folders map[*Host]string) error {
	// The hosts share the rate. Round up, because 0 would mean no limit.
	senders := int64(max(1, min(len(c.pending()), maxSessions)))
	s := &sessionCopy{Copy: c}
	s.request = filecopy.SessionOrder{Sources: c.Sources, Rate: (c.Rate + senders - 1) / senders}
	s.transfer = func(ctx context.Context, h *Host, conn net.Conn) error {
		return c.receive(ctx, h, conn, dir, folders[h])
	}
	return s.runAll(ctx)
}

func (s *sessionCopy) runAll(ctx context.Context) error {
	slots := make(chan struct{}, maxSessions)
	var running sync.WaitGroup
	for _, h := range s.pending() {
		slots <- struct{}{}
		running.Go(func() {
			result, err := s.runOn(ctx, h)
			s.recordResult(h, result, err)
			<-slots
		})
	}
	running.Wait()
	return context.Cause(ctx)
}

// runOn opens a session on one host, and copies through it.
func (s *sessionCopy) runOn(ctx context.Context, h *Host) (*filecopy.SessionResult, error) {
	ctx, abort := context.WithCancelCause(ctx)
	defer abort(nil)

	options := sessions.Options{User: s.Account, Reason: s.Comment, MaxDuration: s.Timeout, Dial: s.Dial, Now: s.Now}
	session, err := sessions.Open(ctx, s.api, string(h.InstanceId), options)
	if err != nil {
		return nil, err
	}
	defer session.Close()
	stop := context.AfterFunc(ctx, session.Close)
	defer stop()
	s.withLock(func() { s.result.Commands = append(s.result.Commands, string(session.ID)) })

	client, err := session.Client(ctx, abort)
	if err != nil {
		return nil, err
	}
	helper, err := s.startHelper(client)
	if err != nil {
		return nil, err
	}

	// Read the result meanwhile, because unread output would block the helper.
	printed := make(chan []byte, 1)
	go func() {
		output, _ := bounded.Read(helper.Stderr(), maxSessionResult) // an incomplete result fails to decode
		printed <- output
	}()

	conn := filecopy.StreamConn(helper, helperInput{helper})
	err = s.transfer(ctx, h, conn)
	_ = conn.Close() // closing a pipe cannot fail
	if err != nil {
		return nil, cmp.Or(context.Cause(ctx), err)
	}
	return decodeResult(<-printed)
}

func (s *sessionCopy) startHelper(client *ssh.Client) (ssh.Channel, error) {
	name, err := s.request.Subsystem()
	if err != nil {
		return nil, err
	}
	channel, requests, err := client.OpenChannel("session", nil)
	if err != nil {
		return nil, err
	}
	go ssh.DiscardRequests(requests)

	const wantReply = true
	started, err := channel.SendRequest("subsystem", wantReply, ssh.Marshal(struct{ Name string }{name}))
	if err != nil {
		return nil, err
	}
	if !started {
		return nil, errors.New("the host refused the copy: check the login shell of your account")
	}
	return channel, nil
}

// helperInput is the helper's stdin, which can be closed before its result has arrived.
type helperInput struct{ ssh.Channel }

func (in helperInput) Close() error { return in.CloseWrite() }

// decodeResult finds the result among the lines of stderr, which can also have notices of the session.
func decodeResult(stderr []byte) (*filecopy.SessionResult, error) {
	for line := range bytes.Lines(stderr) {
		result := new(filecopy.SessionResult)
		if json.Unmarshal(line, result) == nil {
			return result, nil
		}
	}
	return nil, fmt.Errorf("the session ended before the copy did: %.200q", bytes.TrimSpace(stderr))
}

func (s *sessionCopy) recordResult(h *Host, result *filecopy.SessionResult, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		h.fail(err.Error(), giveUp)
		return
	}
	if s.Collect {
		return // receive has recorded the success
	}

	report, changes, reportErr := filecopy.ParseReport(result.Report)
	h.Changes = changes
	s.addReport(h, report)
	switch {
	case result.Error != "":
		h.fail(result.Error, giveUp)
	case reportErr != nil:
		h.fail("the host's report is unavailable", giveUp)
	case s.DryRun && h.Changed > 0:
		h.Status = WouldChange
	default:
		h.succeed()
	}
}
