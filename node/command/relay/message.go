package relay

import (
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/trust/ticket"
)

// voterMessage is a parsed message from a voter to a command's hosts, sent through relays.
// Exactly one of ack, cancel and release is set.
type voterMessage struct {
	message *rpc.CarryDown
	ack     *ticket.SignedAck
	cancel  *ticket.SignedCancel
	release *ticket.SignedRelease
}

func parseMessage(m *rpc.CarryDown) (w *voterMessage, err error) {
	w = &voterMessage{message: m}
	switch {
	case len(m.Ack) > 0:
		w.ack, err = ticket.ParseSignedAck(m.Ack)
	case len(m.Cancel) > 0:
		w.cancel, err = ticket.ParseSignedCancel(m.Cancel)
	case len(m.Release) > 0:
		w.release, err = ticket.ParseSignedRelease(m.Release)
	default:
		err = fleet.Errorf(fleet.Invalid, "empty relay message")
	}
	return w, err
}

// verify checks that a voter signed the message and that it is for the ticket's command. The
// target host does the remaining checks (node/command/runcmd).
func (w *voterMessage) verify(verifier *ticket.Verifier, trust *identity.Trust, t *ticket.Ticket) error {
	switch {
	case w.ack != nil:
		return w.ack.Verify(trust) // an acknowledgement names results, not a command
	case w.cancel != nil:
		if err := w.cancel.Verify(trust); err != nil {
			return err
		}
		return checkCommand(t, w.cancel.Command, w.cancel.Attempt)
	default:
		if err := verifier.VerifyRelease(w.release, trust); err != nil {
			return err
		}
		return checkCommand(t, w.release.Command, w.release.Attempt)
	}
}

// checkCommand returns an error unless a message's command and attempt are those of the ticket.
func checkCommand(t *ticket.Ticket, command fleet.CommandID, attempt uint32) error {
	if command != t.Command || attempt != t.Attempt {
		return fleet.Errorf(fleet.Denied, "received a message for command %s attempt %d on the stream of command %s attempt %d",
			command, attempt, t.Command, t.Attempt)
	}
	return nil
}

// covers reports whether a cancel or a release is for the target at an index.
func (w *voterMessage) covers(index uint32) bool {
	switch {
	case w.cancel != nil:
		return w.cancel.Covers(index)
	case w.release != nil:
		return w.release.Covers(index)
	}
	return false
}
