//go:build linux || darwin

package session

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"fleet/node/process"
)

// dialer opens connections in a child, which hands them over: one child for all of a
// session, begun with the first.
type dialer struct {
	mu      sync.Mutex // guards all below
	to      *net.UnixConn
	next    uint32
	waiting map[uint32]chan dialed
}

// order is what the child is told, as a line of JSON.
type order struct {
	Number      uint32
	Network, To string
}

// dialed is what came of an order.
type dialed struct {
	conn net.Conn
	err  error
}

// replySize is that of every answer of the child: the number of the order, and why
// there is no connection, as text. The connection comes beside it.
const replySize = 512

func (d *dialer) dial(ctx context.Context, s *session, network, to string) (net.Conn, error) {
	got := make(chan dialed, 1)
	number, err := d.order(s, network, to, got)
	if err != nil {
		return nil, err
	}
	select {
	case r := <-got:
		return r.conn, r.err
	case <-ctx.Done():
	}
	d.mu.Lock()
	delete(d.waiting, number)
	d.mu.Unlock()
	select { // it came in the same moment
	case r := <-got:
		return r.conn, r.err
	default:
		return nil, fmt.Errorf("%s did not answer in %s", to, dialPatience)
	}
}

func (d *dialer) order(s *session, network, to string, got chan dialed) (uint32, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.to == nil {
		if err := d.beginLocked(s); err != nil {
			return 0, err
		}
	}
	d.next++
	line, err := json.Marshal(order{d.next, network, to})
	if err != nil {
		return 0, err
	}
	d.waiting[d.next] = got
	if _, err := d.to.Write(append(line, '\n')); err != nil {
		delete(d.waiting, d.next)
		return 0, err
	}
	return d.next, nil
}

// beginLocked starts the child and what reads its answers.
func (d *dialer) beginLocked(s *session) error {
	args, err := childArgs(childDials)
	if err != nil {
		return err
	}
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		return fmt.Errorf("open a way to the child that forwards: %w", err)
	}
	unix.CloseOnExec(pair[0])
	unix.CloseOnExec(pair[1])
	theirs := os.NewFile(uintptr(pair[1]), "child")
	to, err := connOf(pair[0])
	if err != nil {
		return errors.Join(err, theirs.Close())
	}
	d.to, d.waiting = to.(*net.UnixConn), map[uint32]chan dialed{}
	s.children.Go(func() {
		var why lastLine
		exit, err := s.Start(s.ctx, process.Spec{Args: args, Env: s.environment(nil), Stdin: theirs, Stderr: &why, Grace: killGrace})
		if err == nil {
			err = fmt.Errorf("the child that forwards has ended with code %d %s", exit.Code, bytes.TrimSpace(why.text))
		}
		d.end(to, err)
	})
	s.children.Go(func() { d.end(to, d.listen(d.to)) })
	return nil
}

// lastLine keeps the beginning of what a child says when it cannot work.
type lastLine struct{ text []byte }

func (l *lastLine) Write(b []byte) (int, error) {
	l.text = append(l.text, b[:min(len(b), replySize-len(l.text))]...)
	return len(b), nil
}

// listen gives answers to who waits for them, until the child has ended.
func (d *dialer) listen(from *net.UnixConn) error {
	reply, rights := make([]byte, replySize), make([]byte, unix.CmsgSpace(4))
	for {
		n, oob, _, _, err := from.ReadMsgUnix(reply, rights)
		if err != nil {
			return err
		}
		if n != replySize {
			return errors.New("the child that forwards has ended")
		}
		r := dialed{}
		if text := string(reply[5 : 5+min(int(reply[4]), replySize-5)]); text != "" {
			r.err = errors.New(text)
		} else {
			r.conn, r.err = received(rights[:oob])
		}
		number := binary.BigEndian.Uint32(reply)
		d.mu.Lock()
		got, ok := d.waiting[number]
		delete(d.waiting, number)
		d.mu.Unlock()
		switch {
		case ok:
			got <- r
		case r.conn != nil:
			_ = r.conn.Close() // nobody waits any more
		}
	}
}

// end is told that a child is no more: the next connection begins another.
func (d *dialer) end(to net.Conn, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	_ = to.Close() // it may be closed
	if d.to != to {
		return
	}
	for _, got := range d.waiting {
		got <- dialed{err: err}
	}
	d.to, d.waiting = nil, nil
}

// close lets the child end.
func (d *dialer) close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.to != nil {
		_ = d.to.Close()
	}
}

func connOf(fd int) (net.Conn, error) {
	f := os.NewFile(uintptr(fd), "connection")
	defer f.Close() // the connection has its own
	return net.FileConn(f)
}

// received is the connection that came with an answer.
func received(rights []byte) (net.Conn, error) {
	messages, err := unix.ParseSocketControlMessage(rights)
	if err != nil || len(messages) != 1 {
		return nil, errors.New("the child that forwards sent no connection")
	}
	fds, err := unix.ParseUnixRights(&messages[0])
	if err != nil || len(fds) != 1 {
		return nil, errors.New("the child that forwards sent no connection")
	}
	unix.CloseOnExec(fds[0])
	return connOf(fds[0])
}

// dialForParent is the work of the child: it opens what it is told to, all at once,
// until its parent has gone.
func dialForParent() error {
	to, err := connOf(0)
	if err != nil {
		return err
	}
	parent, ok := to.(*net.UnixConn)
	if !ok {
		return errors.New("not started by a session")
	}
	for orders := json.NewDecoder(parent); ; {
		var o order
		if err := orders.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		go func() { // ends with its answer, or with this process
			ctx, cancel := context.WithTimeout(context.Background(), dialPatience)
			defer cancel()
			answer(ctx, parent, o)
		}()
	}
}

func answer(ctx context.Context, parent *net.UnixConn, o order) {
	reply := make([]byte, replySize)
	binary.BigEndian.PutUint32(reply, o.Number)
	conn, err := new(net.Dialer).DialContext(ctx, o.Network, o.To)
	var rights []byte
	if err == nil {
		defer conn.Close()
		var f *os.File
		if f, err = conn.(interface{ File() (*os.File, error) }).File(); err == nil {
			defer f.Close()
			rights = unix.UnixRights(int(f.Fd()))
		}
	}
	if err != nil {
		reply[4] = byte(copy(reply[5:5+255], err.Error()))
	}
	_, _, _ = parent.WriteMsgUnix(reply, rights, nil) // a parent that has gone waits for nothing
}
