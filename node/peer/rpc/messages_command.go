package rpc

// These messages run a command on a host. A voter delivers the command with a ticket, which is the
// voters' signed authorization to run it. A "staged" command then waits for a release, which lets the
// leader limit how many hosts run it at once. Finally, the host reports its signed result.

import (
	"fleet/node/fleet"
	"fleet/node/lib/shorten"
)

// Limits of the fields of delivery messages.
const (
	maxOperatorNameBytes = 128
	maxDocumentNameBytes = 256
	maxCancelBytes       = 4 << 10
	maxReleaseBytes      = 4 << 10
)

// DeliverRequest delivers a command to a host. The host trusts only the ticket's signatures
// and the digests in the ticket.
type DeliverRequest struct {
	Ticket       []byte     `msgpack:"t"`           // ticket.Signed
	Index        uint32     `msgpack:"i"`           // the host's index in the command's targets
	Path         [][32]byte `msgpack:"p,omitempty"` // the hashes that prove that the ticket names this host
	Document     []byte     `msgpack:"d"`           // content
	DocumentName string     `msgpack:"n"`
	Parameters   []byte     `msgpack:"a,omitempty"` // canonical msgpack
	Trust        []byte     `msgpack:"s,omitempty"` // trust.json, when the host's may be older

	// Operator is the command's sender, used for fair queuing on a busy host. It is unsigned,
	// because the peer that delivers the command could delay it anyway.
	Operator fleet.OperatorName `msgpack:"o,omitempty"`
}

// Validate checks the sizes.
func (r *DeliverRequest) Validate() error {
	if err := checkText("operator", string(r.Operator), maxOperatorNameBytes); err != nil {
		return err
	}
	if err := checkText("document name", r.DocumentName, maxDocumentNameBytes); err != nil {
		return err
	}
	return checkSizes(
		size{"ticket", len(r.Ticket), maxTicketBytes},
		size{"path", len(r.Path), maxPathHashes},
		size{"document", len(r.Document), maxDocumentBytes},
		size{"parameters", len(r.Parameters), maxParametersBytes},
		size{"trust", len(r.Trust), maxTrustBytes},
	)
}

// CancelRequest stops a command on a host, or prevents it from starting. The host trusts only
// the signed Cancel. The response is a DeliverResponse: Accepted while the command is
// stopping, Done with a result (even if the command never arrived), or Refused if the Cancel
// cannot be verified.
type CancelRequest struct {
	Cancel []byte     `msgpack:"c"` // ticket.SignedCancel
	Index  uint32     `msgpack:"i"` // the host's index in the command's targets
	Path   [][32]byte `msgpack:"p,omitempty"`
	Trust  []byte     `msgpack:"s,omitempty"` // trust.json, when the host's may be older
}

// Validate checks the sizes.
func (r *CancelRequest) Validate() error {
	return checkSizes(
		size{"cancel", len(r.Cancel), maxCancelBytes},
		size{"path", len(r.Path), maxPathHashes},
		size{"trust", len(r.Trust), maxTrustBytes},
	)
}

// ReleaseRequest lets a host start a staged command. The host trusts only the signed Release,
// and checks it against its stored ticket. The response is a DeliverResponse: Accepted if the
// command has started, Staged if it is queued behind others, Done with a result, NotHere if
// the host lacks the command, or Refused if the Release cannot be verified.
type ReleaseRequest struct {
	Release []byte `msgpack:"r"`           // ticket.SignedRelease
	Trust   []byte `msgpack:"s,omitempty"` // trust.json, when the host's may be older
}

// Validate checks the sizes.
func (r *ReleaseRequest) Validate() error {
	return checkSizes(size{"release", len(r.Release), maxReleaseBytes}, size{"trust", len(r.Trust), maxTrustBytes})
}

// DeliverState is the state of a command on a host.
type DeliverState uint8

// States of a delivery. The numbers cross the wire: append only.
const (
	DeliverAccepted DeliverState = 1 // journaled; the result will be reported later
	DeliverDone     DeliverState = 2 // finished; the response includes the result
	DeliverRefused  DeliverState = 3 // rejected, with a Reason and, if the ticket was valid, a signed result
	DeliverNotReady DeliverState = 4 // temporary failure (no fleet time, queue full); deliver again later
	DeliverStaged   DeliverState = 5 // journaled but not started; needs a Release to start
	DeliverNotHere  DeliverState = 6 // released, but the host lacks the command; deliver it first
)

// DeliverResponse is the host's answer to Deliver, Cancel, Release and
// QueryCommand.
type DeliverResponse struct {
	State  DeliverState `msgpack:"s"`
	Result []byte       `msgpack:"r,omitempty"` // ticket.SignResult
	Detail []byte       `msgpack:"d,omitempty"`
	Reason string       `msgpack:"m,omitempty"` // human-readable, at most 256 bytes
}

// Validate checks the sizes and sanitizes the reason, which is untrusted input.
func (r *DeliverResponse) Validate() error {
	if r.State < DeliverAccepted || r.State > DeliverNotHere {
		return fleet.Errorf(fleet.Invalid, "unknown delivery state %d", r.State)
	}
	r.Reason = shorten.Printable(r.Reason, MaxWarningText)
	return checkSizes(size{"result", len(r.Result), maxResultBytes}, size{"detail", len(r.Detail), maxDetailBytes})
}

// QueryCommandRequest asks a host for the state of a command. An unknown command returns NotFound.
type QueryCommandRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`
}

// Validate checks the command ID.
func (r *QueryCommandRequest) Validate() error { return checkCommand(r.Command) }

// ReportRequest carries a host's result for one invocation.
type ReportRequest struct {
	Result []byte `msgpack:"r"`           // ticket.SignResult
	Detail []byte `msgpack:"d,omitempty"` // runcmd's detail, at most 64 KiB
}

// Validate checks the sizes.
func (r *ReportRequest) Validate() error {
	return checkSizes(size{"result", len(r.Result), maxResultBytes}, size{"detail", len(r.Detail), maxDetailBytes})
}

// ReportResponse confirms that the result was committed.
type ReportResponse struct {
	Index uint64 `msgpack:"i"` // log index that holds it; never 0
}

// Validate rejects an acknowledgment without a log index.
func (r *ReportResponse) Validate() error {
	if r.Index == 0 {
		return fleet.Errorf(fleet.Invalid, "acknowledged without a log index")
	}
	return nil
}

// ForwardReportRequest forwards a host's report from a follower to the leader. Node is the
// authenticated sender of the report.
type ForwardReportRequest struct {
	Node   fleet.NodeID  `msgpack:"n"`
	Report ReportRequest `msgpack:"r"`
}

// Validate checks the node ID and the report.
func (r *ForwardReportRequest) Validate() error {
	if err := checkNode(r.Node); err != nil {
		return err
	}
	return r.Report.Validate()
}
