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
func (m *voterMessage) verify(verifier *ticket.Verifier, trust *identity.Trust, t *ticket.Ticket) error {
	switch {
	case m.ack != nil:
		return m.ack.Verify(trust) // an acknowledgement names results, not a command
	case m.cancel != nil:
		if err := m.cancel.Verify(trust); err != nil {
			return err
		}
		return checkCommand(t, m.cancel.Command, m.cancel.Attempt)
	default:
		if err := verifier.VerifyRelease(m.release, trust); err != nil {
			return err
		}
		return checkCommand(t, m.release.Command, m.release.Attempt)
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
func (m *voterMessage) covers(index uint32) bool {
	switch {
	case m.cancel != nil:
		return m.cancel.Covers(index)
	case m.release != nil:
		return m.release.Covers(index)
	}
	return false
}
