package console

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/operator"
	"fleet/node/operator/sessions"
)

var terminalRoutes = []Route{duplex("terminal", openTerminal)}

// Binary messages carry input and output. For flow control, each side acknowledges a message
// after processing it, and limits its own unacknowledged messages. That bounds memory on both
// sides, and lets the server keep reading the socket while the host accepts no input.
const (
	terminalInputWindow  = 32 // messages; the page has the same constant
	terminalOutputWindow = 8
	terminalMessageSize  = 32 << 10

	terminalReportWait = 15 * time.Second // for a host's report to reach the voters
)

type terminalRequest struct {
	Host, User, Reason string // as for "fleet shell", but if roles permit only one account, User defaults to it
	Columns, Rows      uint16
}

// A terminalControl is a text message from the page.
type terminalControl struct {
	Shown         bool // confirms one message of output
	Columns, Rows uint16
}

// A terminalEvent has one field set.
type terminalEvent struct {
	Accounts []string        `json:",omitempty"` // accounts that the operator may use instead of root
	Opened   *terminalOpened `json:",omitempty"`
	Typed    bool            `json:",omitempty"` // confirms one message of input
	Silent   *bool           `json:",omitempty"` // the host has stopped or resumed responding
	Ended    *terminalEnded  `json:",omitempty"`
	Report   *sessions.View  `json:",omitempty"` // may follow Opened, and Ended
}

type terminalOpened struct{ ID, Host, User string }

type terminalEnded struct {
	Code    int
	Problem *problem `json:",omitempty"` // set if the session ended without an exit code
}

func openTerminal(ctx context.Context, c *caller, req terminalRequest, send func(terminalEvent) error, s *socket) error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, leave := context.WithCancelCause(ctx)
	defer leave(nil)

	page := &terminalPage{
		ctx:     ctx,
		socket:  s,
		send:    send,
		input:   make(chan []byte, terminalInputWindow),
		unshown: make(chan none, terminalOutputWindow),
		size:    make(chan terminalControl, 1),
	}
	go func() { leave(page.listen()) }() // ends when the socket is closed

	remote, err := c.terminalSession(ctx, req, send)
	if err != nil {
		return err
	}

	reader := sessions.Reader{API: c.api, Now: time.Now}
	report := func(ctx context.Context, ready func(*sessions.View) bool) {
		if view := reader.Await(ctx, remote.ID, terminalReportWait, ready); view != nil {
			_ = send(terminalEvent{Report: view}) // listen notices a closed socket
		}
	}

	// While the shell runs, tell the page whether it is being recorded. That task ends before Ended
	// is sent, so that its report cannot arrive after the final one.
	running, stop := context.WithCancel(ctx)
	recordingKnown := func(v *sessions.View) bool { return v.Recorded != sessions.Unknown }
	tasks.Go(func() { report(running, recordingKnown) })
	code, err := page.run(remote, req)
	stop()
	tasks.Wait()

	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := send(terminalEvent{Ended: &terminalEnded{code, problemOf(err)}}); err != nil {
		return err
	}

	// Only the host's report distinguishes a kill or a timeout from an ordinary exit.
	report(ctx, func(v *sessions.View) bool { return v.Ending != sessions.EndingOpen && v.Ending != sessions.Unknown })
	return nil
}

func (c *caller) terminalSession(ctx context.Context, req terminalRequest, send func(terminalEvent) error) (*sessions.Session, error) {
	host, user, err := sessions.ParseTarget(strings.TrimSpace(req.Host), strings.TrimSpace(req.User))
	if err != nil {
		return nil, err
	}

	accounts, err := sessions.Accounts(ctx, c.api, host)
	if err != nil {
		return nil, err
	}
	if user == "" && len(accounts) == 1 {
		user = accounts[0]
	}
	if err := send(terminalEvent{Accounts: accounts}); err != nil {
		return nil, err
	}

	return sessions.Open(ctx, c.api, host, sessions.Options{User: user, Reason: strings.TrimSpace(req.Reason), Dial: c.cfg.Dial})
}

// A terminalPage is the browser's end of a terminal.
type terminalPage struct {
	ctx    context.Context // ends when the page leaves
	socket *socket
	send   func(terminalEvent) error

	input   chan []byte
	unshown chan none            // one for each unconfirmed message of output
	size    chan terminalControl // latest terminal size not yet sent to the host
}

// listen receives the page's messages until the socket is closed. It waits for nothing else.
func (p *terminalPage) listen() error {
	for {
		b, binary, err := p.socket.receive()
		if err != nil {
			return err
		}
		if binary {
			select {
			case p.input <- b:
				continue
			default:
				return operator.Usagef("the page sent input faster than it was confirmed").WithHint("reload the page")
			}
		}

		control, err := decode[terminalControl](b)
		switch {
		case err != nil:
			return err
		case control.Shown:
			terminalDiscard(p.unshown)
		default:
			// Only the latest size matters. Dropping an older one also keeps this send from blocking.
			terminalDiscard(p.size)
			p.size <- control
		}
	}
}

func terminalDiscard[T any](from chan T) {
	select {
	case <-from:
	default:
	}
}

// Write sends output. It waits while the page is behind.
func (p *terminalPage) Write(b []byte) (n int, _ error) {
	for part := range slices.Chunk(b, terminalMessageSize) {
		select {
		case p.unshown <- none{}:
		case <-p.ctx.Done():
			return n, context.Cause(p.ctx)
		}
		if _, err := p.socket.Write(part); err != nil {
			return n, err
		}
		n += len(part)
	}
	return n, nil
}

// run connects the page to a shell until either ends, and closes the session.
func (p *terminalPage) run(remote *sessions.Session, req terminalRequest) (code int, _ error) {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	ctx, abort := context.WithCancelCause(p.ctx)
	defer abort(nil)
	tasks.Go(func() {
		<-ctx.Done()
		remote.Close() // interrupts everything that waits for the host
	})

	if err := p.send(terminalEvent{Opened: &terminalOpened{string(remote.ID), remote.Host, remote.User}}); err != nil {
		return 0, err
	}

	remote.Silent = func(silent bool) { _ = p.send(terminalEvent{Silent: &silent}) } // listen notices a closed socket
	shell, err := remote.StartShell(ctx, abort, int(req.Columns), int(req.Rows), p)
	if err != nil {
		return 0, cmp.Or(context.Cause(ctx), err)
	}

	// These two goroutines ignore errors: an error means that the shell or the page is gone, which
	// shell.Wait reports.
	tasks.Go(func() {
		terminalEach(ctx, p.size, func(size terminalControl) { _ = shell.Resize(int(size.Columns), int(size.Rows)) })
	})
	tasks.Go(func() {
		terminalEach(ctx, p.input, func(b []byte) {
			_, _ = shell.Write(b)
			_ = p.send(terminalEvent{Typed: true})
		})
	})

	code, err = shell.Wait()
	return code, cmp.Or(context.Cause(ctx), err)
}

func terminalEach[T any](ctx context.Context, from <-chan T, f func(T)) {
	for {
		select {
		case v := <-from:
			f(v)
		case <-ctx.Done():
			return
		}
	}
}
