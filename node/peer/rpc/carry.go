package rpc

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/shorten"
)

// This file implements the Carry stream between a parent and a child in the relay tree
// (node/command/relay). The parent sends one order, then acknowledgments, cancels and
// releases. The child sends the hosts' status reports. Each message is one frame, and either
// side can end the stream.

// Limits of a Carry stream.
const (
	// MaxCarried is the maximum number of targets in one order, including the child.
	MaxCarried = 4096

	// MaxCarrySaid and MaxCarryBytes limit the entries and bytes in a report to the parent. The
	// report is sent when either is reached.
	MaxCarrySaid  = fleet.ShardSize
	MaxCarryBytes = 128 << 10

	// MaxCarriedDetail is the largest result detail, in bytes, that is relayed with its result.
	// Hosts send larger ones directly to a voter.
	MaxCarriedDetail = 8 << 10

	// orderTime and reportTime limit how long a parent may take to send its order and to read a
	// report, so that a slow parent cannot tie up resources.
	orderTime  = 15 * time.Second
	reportTime = 15 * time.Second

	maxCarryOrder = 4 << 20
	maxCarryUp    = MaxCarryBytes + 16<<10 // allows for the entry that crosses the limit
	maxCarryDown  = 8 << 10
)

// CarryItem is one target of an order.
type CarryItem struct {
	Node  fleet.NodeID `msgpack:"n"`
	Index uint32       `msgpack:"i"` // index into the command's targets
	Path  [][32]byte   `msgpack:"p,omitempty"`
	Below uint32       `msgpack:"b,omitempty"` // number of following items that form this target's subtree
}

// CarryOrder delivers a command to the child and the targets below it. The child trusts only
// the ticket's signatures and the digests in the ticket. Items have no addresses: a host gets
// those from the quorum, so that a parent cannot make it dial arbitrary destinations.
//
// Items is a flattened tree. If the child A relays to B and D, and B relays to C, it is:
//
//	Node:   A  B  C  D
//	Below:  3  1  0  0
type CarryOrder struct {
	Ticket       []byte      `msgpack:"t"` // ticket.Signed
	Document     []byte      `msgpack:"d"`
	DocumentName string      `msgpack:"n"`
	Parameters   []byte      `msgpack:"a,omitempty"`
	Items        []CarryItem `msgpack:"i"` // the subtree in preorder, starting with the child

	Operator fleet.OperatorName `msgpack:"o,omitempty"` // as in a DeliverRequest
}

// Validate checks the sizes and the shape of the tree.
func (o *CarryOrder) Validate() error {
	if n := len(o.Items); n < 1 || n > MaxCarried {
		return fleet.Errorf(fleet.Invalid, "relay order has %d targets, expected 1 to %d", n, MaxCarried)
	}
	if int(o.Items[0].Below) != len(o.Items)-1 {
		return fleet.Errorf(fleet.Invalid, "cannot forward the command: the request has %d more hosts, but its first entry says %d", len(o.Items)-1, o.Items[0].Below)
	}

	if err := errors.Join(checkText("document name", o.DocumentName, 256), checkText("operator", string(o.Operator), 128)); err != nil {
		return err
	}
	err := checkSizes(
		size{"ticket", len(o.Ticket), maxTicketBytes},
		size{"document", len(o.Document), maxDocumentBytes},
		size{"parameters", len(o.Parameters), maxParametersBytes},
	)
	if err != nil {
		return err
	}
	return checkCarryItems(o.Items)
}

// checkCarryItems checks each item, and that its subtree lies within that of its parent.
func checkCarryItems(items []CarryItem) error {
	// ends is a stack with an entry for each ancestor of the current item, the parent last. An entry
	// is the index just after that ancestor's subtree.
	var ends []int
	for i := range items {
		item := &items[i]
		if err := checkNode(item.Node); err != nil {
			return err
		}
		if err := checkSizes(size{"path", len(item.Path), maxPathHashes}); err != nil {
			return err
		}

		// Leave the subtrees that end here.
		for len(ends) > 0 && i == ends[len(ends)-1] {
			ends = ends[:len(ends)-1]
		}

		end := i + 1 + int(item.Below)
		tooLarge := int64(item.Below) >= MaxCarried // then end may have overflowed on a 32-bit system
		exceedsParent := len(ends) > 0 && end > ends[len(ends)-1]
		if tooLarge || exceedsParent || end > len(items) {
			return fleet.Errorf(fleet.Invalid, "invalid relay order: the subtree of target %d is out of bounds", i)
		}
		ends = append(ends, end)
	}
	return nil
}

// CarryDown is one message from parent to child after the order; one of its
// fields is set.
type CarryDown struct {
	Ack     []byte `msgpack:"a,omitempty"` // ticket.SignedAck
	Cancel  []byte `msgpack:"c,omitempty"` // ticket.SignedCancel
	Release []byte `msgpack:"r,omitempty"` // ticket.SignedRelease
}

// CarryUnreached is the DeliverState that a relay reports for a host that did not respond.
const CarryUnreached DeliverState = 100

// CarrySaid is the delivery status of one target. The host signs Receipt and Result; the other
// fields come from the relay and are untrusted.
type CarrySaid struct {
	Index   uint32       `msgpack:"i"`
	State   DeliverState `msgpack:"s"`
	Receipt []byte       `msgpack:"k,omitempty"` // from ticket.SignReceipt; set if the state is Accepted or Staged
	Result  []byte       `msgpack:"r,omitempty"` // ticket.SignResult
	Detail  []byte       `msgpack:"d,omitempty"`
	Reason  string       `msgpack:"m,omitempty"`
}

// Size estimates the encoded size in bytes.
func (s *CarrySaid) Size() int {
	const overhead = 64 // field names, lengths and numbers
	return overhead + len(s.Receipt) + len(s.Result) + len(s.Detail) + len(s.Reason)
}

// CarryUp is one message from child to parent. The first accepts the order; one without
// reports is a heartbeat.
type CarryUp struct {
	Accepted uint32      `msgpack:"a,omitempty"` // number of targets in the child's subtree, including itself
	Heard    uint32      `msgpack:"h,omitempty"` // number of those targets that have responded
	Said     []CarrySaid `msgpack:"s,omitempty"`
}

// Validate checks the sizes and sanitizes the reasons, which are untrusted input.
func (u *CarryUp) Validate() error {
	if len(u.Said) > MaxCarrySaid {
		return fleet.Errorf(fleet.TooLarge, "relay report has %d targets, expected at most %d", len(u.Said), MaxCarrySaid)
	}
	for i := range u.Said {
		s := &u.Said[i]
		if s.State != CarryUnreached && (s.State < DeliverAccepted || s.State > DeliverNotHere) {
			return fleet.Errorf(fleet.Invalid, "unknown delivery state %d", s.State)
		}
		s.Reason = shorten.Printable(s.Reason, MaxWarningText)
		err := checkSizes(
			size{"receipt", len(s.Receipt), 256},
			size{"result", len(s.Result), 1 << 10},
			size{"detail", len(s.Detail), MaxCarriedDetail},
		)
		if err != nil {
			return err
		}
	}
	return nil
}

// sendFrame writes one message in one Write.
func sendFrame(w io.Writer, v any, max int) error {
	frame, err := encodeFrame(v)
	if err != nil {
		return err
	}
	if len(frame)-frameHeader > max {
		return fleet.Errorf(fleet.TooLarge, "message has %d bytes, expected at most %d", len(frame)-frameHeader, max)
	}
	_, err = w.Write(frame)
	return err
}

func recvFrame(r io.Reader, max int, v any) error {
	body, err := readFrame(r, max)
	if err != nil {
		return err
	}
	return decodeBody(body, v)
}

// CarryStream is the parent's end of a Carry stream. Send and Recv may be used
// at the same time, each by one goroutine; Close ends both.
type CarryStream struct {
	down   *io.PipeWriter
	answer io.ReadCloser
	cancel context.CancelFunc
	once   sync.Once
}

// OpenCarry sends an order to a child. It returns once the child starts responding; use Recv
// to read the first message.
func OpenCarry(ctx context.Context, c *Client, to Target, order *CarryOrder) (*CarryStream, error) {
	frame, err := encodeFrame(order)
	if err != nil {
		return nil, err
	}
	if len(frame)-frameHeader > maxCarryOrder {
		return nil, fleet.Errorf(fleet.TooLarge, "relay order has %d bytes, expected at most %d", len(frame)-frameHeader, maxCarryOrder)
	}

	// The stream is one HTTP/2 request. Its body is the order, and then whatever Send writes to the pipe.
	ctx, cancel := context.WithCancel(ctx)
	r, w := io.Pipe()
	first := &orderReader{frame: frame, more: r}
	answer, err := MethodCarry.Call(ctx, c, to, Empty{}, first)
	if err != nil {
		cancel()
		_ = r.CloseWithError(err) // unblocks a pending read
		return nil, err
	}
	return &CarryStream{down: w, answer: answer, cancel: cancel}, nil
}

// orderReader yields the order frame, followed by later messages.
type orderReader struct {
	frame []byte
	more  *io.PipeReader
}

func (o *orderReader) Read(p []byte) (int, error) {
	if len(o.frame) > 0 {
		n := copy(p, o.frame)
		o.frame = o.frame[n:]
		return n, nil
	}
	return o.more.Read(p)
}

// Send sends one message to the child.
func (s *CarryStream) Send(m *CarryDown) error { return sendFrame(s.down, m, maxCarryDown) }

// Recv waits for the child's next message.
func (s *CarryStream) Recv() (*CarryUp, error) {
	up := new(CarryUp)
	if err := recvFrame(s.answer, maxCarryUp, up); err != nil {
		return nil, err
	}
	return up, nil
}

// Close ends the stream, which the child sees, and unblocks a pending Send.
func (s *CarryStream) Close() error {
	var err error
	s.once.Do(func() {
		err = errors.Join(s.down.Close(), s.answer.Close())
		s.cancel()
	})
	return err
}

// CarryHandler serves one Carry stream. recv returns the parent's messages after the order,
// and an error once the parent ends the stream. send sends a message to the parent, and must
// not be called concurrently.
type CarryHandler func(ctx context.Context, peer identity.Peer, order *CarryOrder, recv func() (*CarryDown, error), send func(*CarryUp) error) error

// afterFunc calls f after d. stop reports whether it prevented the call. If f has already started,
// stop waits for it, because f uses a ResponseWriter that is invalid once the handler returns.
func afterFunc(d time.Duration, f func()) (stop func() bool) {
	done := make(chan struct{})
	timer := time.AfterFunc(d, func() {
		defer close(done)
		f()
	})
	return func() bool {
		if timer.Stop() {
			return true
		}
		<-done
		return false
	}
}

// HandleCarry sets the handler of Carry.
func HandleCarry(s *Server, f CarryHandler) {
	MethodCarry.Handle(s, func(ctx context.Context, peer identity.Peer, _ []byte, body io.Reader, w io.Writer) error {
		answer := w.(*answerWriter)
		control := http.NewResponseController(answer.w)

		// Setting a deadline goes through the HTTP/2 connection's single serve loop, which is too costly
		// for every message. A timer instead sets an expired deadline only if the parent is late.
		stopOrderTimer := afterFunc(orderTime, func() { _ = control.SetReadDeadline(time.Now()) })
		order := new(CarryOrder)
		err := recvFrame(body, maxCarryOrder, order)
		inTime := stopOrderTimer()
		if !inTime && err == nil {
			err = fleet.Errorf(fleet.Invalid, "the order did not arrive within %s", orderTime)
		}
		if err != nil {
			return err
		}

		recv := func() (*CarryDown, error) {
			m := new(CarryDown)
			if err := recvFrame(body, maxCarryDown, m); err != nil {
				return nil, err
			}
			return m, nil
		}
		send := func(up *CarryUp) error {
			stopReportTimer := afterFunc(reportTime, func() { _ = control.SetWriteDeadline(time.Now()) })
			defer stopReportTimer()
			if err := sendFrame(answer, up, maxCarryUp); err != nil {
				return err
			}
			return answer.flush()
		}
		return f(ctx, peer, order, recv, send)
	})
}
