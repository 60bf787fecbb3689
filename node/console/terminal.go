package console

// This file connects a terminal in the browser (the page) to a shell on a host. The page receives the
// events Accounts and Opened, then the shell's output, and then Ended.
//
// The host separately reports to the voters whether the session is recorded and why it ended. The
// console waits for those reports, and passes them on as Report events.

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

// openTerminal runs one shell, until it exits or the page closes the terminal.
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

	// While the shell runs, tell the page whether it is being recorded. That task ends before Ended
	// is sent, so that its report cannot arrive after the final one.
	reader := sessions.Reader{API: c.api, Now: time.Now}
	reportCtx, cancelReport := context.WithCancel(ctx)
	tasks.Go(func() { page.sendReport(reportCtx, reader, remote, isRecordingKnown) })

	code, shellErr := page.run(remote, req)
	cancelReport()
	tasks.Wait()

	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if err := send(terminalEvent{Ended: &terminalEnded{Code: code, Problem: problemOf(shellErr)}}); err != nil {
		return err
	}

	// Only the host's report distinguishes a kill or a timeout from an ordinary exit.
	page.sendReport(ctx, reader, remote, isEndingKnown)
	return nil
}

func isRecordingKnown(v *sessions.View) bool { return v.Recorded != sessions.Unknown }

func isEndingKnown(v *sessions.View) bool {
	return v.Ending != sessions.EndingOpen && v.Ending != sessions.Unknown
}

// terminalSession sends the page the accounts that it can offer, and opens a session on the host.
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

// sendReport waits for the voters to have a report that satisfies ready, and sends it to the page.
func (p *terminalPage) sendReport(ctx context.Context, reader sessions.Reader, remote *sessions.Session, ready func(*sessions.View) bool) {
	if view := reader.Await(ctx, remote.ID, terminalReportWait, ready); view != nil {
		_ = p.send(terminalEvent{Report: view}) // listen notices a closed socket
	}
}

// listen receives the page's messages until the socket is closed. It must never block on the host,
// or it would miss the page's confirmations, and output would stall too.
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
			discardOne(p.unshown) // lets Write send another message
		default:
			// Only the latest size matters. Dropping an older one also keeps this send from blocking.
			discardOne(p.size)
			p.size <- control
		}
	}
}

// discardOne removes a value from a channel, unless it is empty.
func discardOne[T any](from chan T) {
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

	tasks.Go(func() { p.forwardSizes(ctx, shell) })
	tasks.Go(func() { p.forwardInput(ctx, shell) })

	// If ctx has ended, err only reports the closed session, and the cause is the real reason.
	code, err = shell.Wait()
	return code, cmp.Or(context.Cause(ctx), err)
}

// forwardSizes resizes the shell along with the page's terminal, until ctx ends.
func (p *terminalPage) forwardSizes(ctx context.Context, shell *sessions.Shell) {
	for {
		select {
		case size := <-p.size:
			_ = shell.Resize(int(size.Columns), int(size.Rows)) // shell.Wait reports a lost shell
		case <-ctx.Done():
			return
		}
	}
}

// forwardInput passes the page's input to the shell and confirms it, until ctx ends.
func (p *terminalPage) forwardInput(ctx context.Context, shell *sessions.Shell) {
	for {
		select {
		case input := <-p.input:
			_, _ = shell.Write(input)              // shell.Wait reports a lost shell
			_ = p.send(terminalEvent{Typed: true}) // listen notices a closed socket
		case <-ctx.Done():
			return
		}
	}
}
