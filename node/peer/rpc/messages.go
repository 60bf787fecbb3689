package rpc

import (
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/lib/wire"
)

// The comment on an opaque []byte field names its format. RPC passes such bytes unchanged, and
// the consumer verifies them.

// Empty is a request or response with no fields.
type Empty struct{}

// Limits of the text that hosts report about themselves.
const (
	MaxWarnings    = 8
	MaxWarningText = 256 // bytes of one warning
	maxShortText   = 64  // bytes of a version or a boot ID
)

// Limits of the fields that several messages have.
const (
	maxTicketBytes     = 8 << 10
	maxResultBytes     = 8 << 10
	maxDetailBytes     = 64 << 10
	maxTrustBytes      = 64 << 10
	maxDocumentBytes   = 64 << 10
	maxParametersBytes = 192 << 10
	maxRecordingBytes  = 192 << 10 // of one piece
	maxPathHashes      = 32        // in the proof that a ticket names a host
)

// HeartbeatRequest is the status that a host sends periodically to a quorum member.
type HeartbeatRequest struct {
	Nonce        [16]byte `msgpack:"n"` // echoed in the response, to prove that its time is fresh
	Version      string   `msgpack:"v"`
	TrustVersion uint32   `msgpack:"t"` // version of the caller's trust.json
	ViewIndex    uint64   `msgpack:"i"` // index of the caller's cached host list; 0 requests the full list
	Boot         string   `msgpack:"b"` // changes when the agent is started
	Warnings     []string `msgpack:"w,omitempty"`
	TrustEpoch   uint32   `msgpack:"e"`           // epoch of the caller's trust.json
	Quorum       bool     `msgpack:"q,omitempty"` // the caller considers itself a Raft member, and asks for Outside in the response

	// Program is the SHA-256 of the running binary; zero if unknown, as with older releases.
	Program fleet.Digest `msgpack:"p"`
	Keys    uint32       `msgpack:"k,omitempty"` // version of the gossip keys held; 0 asks for them

	// Inventory is the SHA-256 of the host's latest signed inventory report
	// (node/feature/inventory); nil if there is none.
	Inventory *fleet.Digest `msgpack:"y,omitempty"`

	// Assignments is the digest of this host's list of associations; nil in releases without them.
	Assignments *fleet.Digest `msgpack:"as,omitempty"`

	Unpacks bool `msgpack:"z,omitempty"` // the caller supports HeartbeatResponse.PackedView

	Level uint32 `msgpack:"f,omitempty"` // the highest feature level that the caller supports; 0 before release 0.4.0

	// Regular is set if the responder is one of the caller's usual voters, and may excuse it from heartbeats.
	Regular bool `msgpack:"rg,omitempty"`
}

// Validate checks the limits of the text.
func (r *HeartbeatRequest) Validate() error {
	if err := checkText("boot", r.Boot, maxShortText); err != nil {
		return err
	}
	return checkHostText(r.Version, r.Warnings)
}

// HeartbeatResponse is a quorum member's response to a heartbeat.
type HeartbeatResponse struct {
	Nonce      [16]byte     `msgpack:"n"`
	Time       int64        `msgpack:"t"`           // fleet time according to the responder
	Trust      []byte       `msgpack:"s,omitempty"` // trust.json, when newer
	View       []ViewRow    `msgpack:"v,omitempty"` // what changed since ViewIndex
	ViewIndex  uint64       `msgpack:"i"`           // index of the host list after these rows are applied
	Leader     fleet.NodeID `msgpack:"l,omitempty"`
	NodeRecord []byte       `msgpack:"r,omitempty"` // a newer node record for the caller
	Clones     []string     `msgpack:"c,omitempty"` // addresses of the hosts that share the caller's identity

	// Dial is a presence.Dial that reports whether the leader can dial the caller; 0 if unknown.
	Dial uint8 `msgpack:"d,omitempty"`

	Version string `msgpack:"p,omitempty"` // version of the responder's binary

	// Outside is set, for a request with Quorum, if the responder is the leader and the caller is
	// not in the committed Raft configuration.
	Outside bool `msgpack:"o,omitempty"`

	Keys *GossipKeys `msgpack:"k,omitempty"` // set if the caller's gossip keys differ

	Starts uint32 `msgpack:"a,omitempty"` // how often the caller was started in the last ten minutes

	Ahead int64 `msgpack:"h,omitempty"` // how far Time is ahead of the quorum host's clock, in nanoseconds

	// Assignments is the digest of the list that the caller should have, if it sent its own.
	Assignments *fleet.Digest `msgpack:"as,omitempty"`

	// PackedView replaces a long View, and may repeat rows that the caller has: see PackView.
	PackedView []byte `msgpack:"z,omitempty"`

	// NextRoot is set while this voter has confirmed the replacement of the root key.
	NextRoot *fleet.RootKeyConfirmation `msgpack:"nr,omitempty"`

	// Level is the fleet's feature level. Releases before 0.4.0 omit it.
	Level uint32 `msgpack:"fl,omitempty"`

	// Quiet is how many seconds the caller may add to the interval between its pings. With Excused,
	// it may omit unchanged heartbeats for as long. See package quiet.
	Quiet   uint32 `msgpack:"qs,omitempty"`
	Excused bool   `msgpack:"qe,omitempty"`
}

// GossipKeys are the gossip encryption keys. The first encrypts, and all decrypt.
type GossipKeys struct {
	Version uint32   `msgpack:"v"`
	Keys    [][]byte `msgpack:"k"`
}

func (k *GossipKeys) validate() error {
	if k == nil {
		return nil
	}
	if k.Version == 0 || len(k.Keys) < 1 || len(k.Keys) > 2 {
		return fleet.Errorf(fleet.Invalid, "invalid gossip key set: %d keys, version %d", len(k.Keys), k.Version)
	}
	for _, key := range k.Keys {
		if len(key) != 32 {
			return fleet.Errorf(fleet.Invalid, "gossip key has %d bytes, expected 32", len(key))
		}
	}
	return nil
}

// Validate checks the rows.
func (r *HeartbeatResponse) Validate() error {
	if err := checkHostText(r.Version, nil); err != nil {
		return err
	}
	for i := range r.View {
		if err := r.View[i].validate(); err != nil {
			return err
		}
	}
	if err := r.Keys.validate(); err != nil {
		return err
	}
	if err := checkClones(r.Clones); err != nil {
		return err
	}
	return checkOptionalNode(r.Leader)
}

// maxClones limits the clone addresses reported for one node.
const maxClones = 8

func checkClones(sources []string) error {
	if len(sources) > maxClones {
		return fleet.Errorf(fleet.Invalid, "%d clone addresses exceed the limit of %d", len(sources), maxClones)
	}
	for _, s := range sources {
		if err := checkText("address", s, 64); err != nil {
			return err
		}
	}
	return nil
}

// ViewRow is the part of a node's record that is shared with all hosts.
type ViewRow struct {
	ID      fleet.NodeID      `msgpack:"i"`
	Name    string            `msgpack:"n,omitempty"`
	Labels  map[string]string `msgpack:"l,omitempty"`
	Address string            `msgpack:"a,omitempty"`
	Removed bool              `msgpack:"x,omitempty"` // no longer in the fleet; only ID is set
}

func (r *ViewRow) validate() error {
	if err := checkNode(r.ID); err != nil {
		return err
	}
	if r.Removed {
		return nil
	}

	if err := fleet.CheckNodeName(r.Name); err != nil {
		return err
	}
	for k, v := range r.Labels {
		if err := fleet.CheckLabel(k, v); err != nil {
			return err
		}
	}
	return checkText("address", r.Address, 300)
}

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

// BlobHead is the stream header that identifies the blob being sent or requested.
type BlobHead struct {
	Digest fleet.Digest `msgpack:"d"`
	Size   int64        `msgpack:"s,omitempty"` // PutBlob, CopyBlob: exact number of bytes that follow
	Spare  bool         `msgpack:"f,omitempty"` // CopyBlob: store the blob only if that evicts no other
}

// ParseBlobHead decodes the head of PutBlob, CopyBlob and GetBlob.
func ParseBlobHead(head []byte) (BlobHead, error) {
	var h BlobHead
	if err := wire.Unmarshal(head, &h); err != nil {
		return h, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	if h.Digest.IsZero() || h.Size < 0 || h.Size > fleet.MaxBinary {
		return h, fleet.Errorf(fleet.Invalid, "blob header has no digest or an invalid size (%d bytes, limit %d)", h.Size, fleet.MaxBinary)
	}
	return h, nil
}

// MaxDetails limits the total size of the details in one CopyDetailsRequest.
const MaxDetails = 1 << 20

// CopyDetailsRequest replicates a batch of result details to a second voter.
type CopyDetailsRequest struct {
	Details [][]byte `msgpack:"d"`
}

// Validate checks the sizes.
func (r *CopyDetailsRequest) Validate() error {
	for _, d := range r.Details {
		if err := checkSizes(size{"detail", len(d), maxDetailBytes}); err != nil {
			return err
		}
	}
	return nil
}

// MaxAskedBlobs is how many blobs one MissingBlobs asks for.
const MaxAskedBlobs = 1024

// MissingBlobs lists the blobs to check in a request, and those that the voter lacks in a response.
type MissingBlobs struct {
	Digests []fleet.Digest `msgpack:"d"`
}

// Validate checks the number of digests.
func (b *MissingBlobs) Validate() error {
	if len(b.Digests) > MaxAskedBlobs {
		return fleet.Errorf(fleet.TooLarge, "%d blobs requested, at most %d are allowed", len(b.Digests), MaxAskedBlobs)
	}
	return nil
}

// MakeHistoryRequest asks a voter to store a finished command's invocations as a blob, before
// the leader commits that they are archived.
type MakeHistoryRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Digest  fleet.Digest    `msgpack:"d"`
}

// Validate checks the ID.
func (r *MakeHistoryRequest) Validate() error {
	_, err := fleet.ParseCommandID(string(r.Command))
	return err
}

// RenewResponse is a new agent certificate for the key of the caller's
// connection.
type RenewResponse struct {
	Certificate []byte `msgpack:"c"` // leaf, DER
	Issuer      []byte `msgpack:"i"` // certificate of the issuing key, DER
	NodeRecord  []byte `msgpack:"r"`
	Root        []byte `msgpack:"o,omitempty"` // the certificate that signed Issuer; absent before release 0.4.0
}

// ChangeAddressRequest reports the caller's new address.
type ChangeAddressRequest struct {
	Change []byte `msgpack:"c"` // identity.NewAddressChange
}

// ChangeAddressResponse carries the node record with the new address.
type ChangeAddressResponse struct {
	NodeRecord []byte `msgpack:"r"`
}

// LeaveRequest asks to remove the caller from the fleet permanently.
type LeaveRequest struct {
	Farewell []byte `msgpack:"f"` // identity.NewLeave
}

// AppointRequest creates an operator with the root key's authority.
type AppointRequest struct {
	Request []byte `msgpack:"r"` // JSON, fleet.CreateOperatorRequest
	Proof   []byte `msgpack:"p"` // identity.SignProof, by the root key
}

// AppointResponse is the operator that was created.
type AppointResponse struct {
	Result []byte `msgpack:"r"` // JSON, fleet.CreateOperatorResult
}

// ListedRequest asks whether the caller is in another host's gossip member list. It includes
// the version of the caller's trust.json.
type ListedRequest struct {
	Epoch   uint32 `msgpack:"e"`
	Version uint32 `msgpack:"v"`
}

// ListedResponse reports whether the responder lists the caller as a live gossip member.
type ListedResponse struct {
	Listed bool `msgpack:"l"`

	// Trust is the responder's trust.json, if it is newer. Any host can pass it on, because the
	// root key signed it. This lets a host discover new voters after all those that it knew are
	// gone.
	Trust []byte `msgpack:"t,omitempty"`
}

// Validate checks the sizes.
func (r *ListedResponse) Validate() error {
	return checkSizes(size{"trust", len(r.Trust), maxTrustBytes})
}

// LeaveResponse confirms that the removal was committed.
type LeaveResponse struct {
	At int64 `msgpack:"t"` // log timestamp
}

// DeliverRequest delivers a command to a host. The host trusts only the ticket's signatures
// and the digests in the ticket.
type DeliverRequest struct {
	Ticket       []byte     `msgpack:"t"` // ticket.Signed
	Index        uint32     `msgpack:"i"` // the host's index in the command's targets
	Path         [][32]byte `msgpack:"p,omitempty"`
	Document     []byte     `msgpack:"d"` // content
	DocumentName string     `msgpack:"n"`
	Parameters   []byte     `msgpack:"a,omitempty"` // canonical msgpack
	Trust        []byte     `msgpack:"s,omitempty"` // trust.json, when the host's may be older

	// Operator is the command's sender, used for fair queuing on a busy host. It is unsigned,
	// because the peer that delivers the command could delay it anyway.
	Operator fleet.OperatorName `msgpack:"o,omitempty"`
}

// Validate checks the sizes.
func (r *DeliverRequest) Validate() error {
	if err := checkText("operator", string(r.Operator), 128); err != nil {
		return err
	}
	if err := checkText("document name", r.DocumentName, 256); err != nil {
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

// MeetRequest asks a host to open a connection (transport.Return) to a quorum member, which
// proxies an operator's client over it.
type MeetRequest struct {
	At    fleet.NodeID `msgpack:"a"` // the quorum member to connect to, which may not be the caller
	Token [16]byte     `msgpack:"t"` // the first bytes on that connection

	Source string `msgpack:"s,omitempty"` // the client's IP:PORT as the quorum host sees it
}

// Validate checks the ID.
func (r *MeetRequest) Validate() error { return checkNode(r.At) }

// RecordRequest uploads a chunk of a session recording.
type RecordRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	N       uint32          `msgpack:"n"` // chunk number, from 0
	Sealed  []byte          `msgpack:"s"`
}

// Validate checks the ID and the size.
func (r *RecordRequest) Validate() error {
	if _, err := fleet.ParseCommandID(string(r.Command)); err != nil {
		return err
	}
	return checkSizes(size{"piece", len(r.Sealed), maxRecordingBytes})
}

// RecordResponse tells a host when the access of a session's operator expires. Voters up to
// 0.3.0 leave it empty.
type RecordResponse struct {
	Left  time.Duration `msgpack:"l,omitempty"` // 0 if it does not expire
	Kill  bool          `msgpack:"k,omitempty"` // expiry kills the session's processes
	Login bool          `msgpack:"g,omitempty"` // logging in again renews the access

	Personal *fleet.AccountGrant `msgpack:"p,omitempty"` // the host must compare its digest with the ticket
}

// RecordHead is the stream header that identifies the recording to read.
type RecordHead struct {
	Command fleet.CommandID `msgpack:"c"`
}

// SessionReport carries the summary of a session or, if Sealed is set, a piece of an
// emergency session's recording. It is safe to repeat.
type SessionReport struct {
	Summary fleet.SessionSummary `msgpack:"m"`

	// The root key's authorization of an emergency session; see identity.Emergency.
	Binding   [32]byte `msgpack:"b"`
	Signature []byte   `msgpack:"g,omitempty"`

	N      uint32 `msgpack:"n,omitempty"`
	Sealed []byte `msgpack:"s,omitempty"`
}

// Validate checks the summary and the sizes.
func (r *SessionReport) Validate() error {
	if err := r.Summary.Validate(); err != nil {
		return err
	}
	return checkSizes(size{"signature", len(r.Signature), 64}, size{"piece", len(r.Sealed), maxRecordingBytes})
}

// SessionsRequest asks a voter for one page of its session summaries.
type SessionsRequest struct {
	Query fleet.ListSessionSummariesRequest `msgpack:"q"`
}

// SessionsResponse is one page of session summaries.
type SessionsResponse struct {
	Sessions []fleet.SessionSummary `msgpack:"s"`
}

// Validate checks the summaries and their number.
func (r *SessionsResponse) Validate() error {
	for i := range r.Sessions {
		if err := r.Sessions[i].Validate(); err != nil {
			return err
		}
	}
	return checkSizes(size{"sessions", len(r.Sessions), fleet.MaxSessionsPage})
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
	return checkSizes(size{"cancel", len(r.Cancel), 4 << 10}, size{"path", len(r.Path), maxPathHashes}, size{"trust", len(r.Trust), maxTrustBytes})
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
	return checkSizes(size{"release", len(r.Release), 4 << 10}, size{"trust", len(r.Trust), maxTrustBytes})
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

const (
	// MaxPiece is the most output, in bytes, that one ReadOutput call returns.
	MaxPiece = 64 << 10
	// ReadWait is how long a ReadOutput call waits for new output.
	ReadWait = 10 * time.Second

	maxStep = 1 << 10 // upper bound for a step index
)

// ReadOutputRequest asks a host for a running command's output after a position. The host
// waits up to ReadWait for new output.
type ReadOutputRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`
	From    OutputPlace     `msgpack:"f"`
	Limit   uint32          `msgpack:"m"`           // bytes; at most MaxPiece
	Newest  bool            `msgpack:"n,omitempty"` // return the tail of the new output instead of its start
}

// OutputPlace is a position in a command's output: a step, and a byte offset in each of its streams.
type OutputPlace struct {
	Step   uint32 `msgpack:"p,omitempty"`
	Stdout uint64 `msgpack:"o,omitempty"`
	Stderr uint64 `msgpack:"e,omitempty"`
}

func (p OutputPlace) validate() error {
	if p.Step > maxStep || max(p.Stdout, p.Stderr) > 1<<62 {
		return fleet.Errorf(fleet.Invalid, "invalid output position: step %d, stdout offset %d, stderr offset %d", p.Step, p.Stdout, p.Stderr)
	}
	return nil
}

// Validate checks the limit, the command ID and the position.
func (r *ReadOutputRequest) Validate() error {
	if r.Limit == 0 || r.Limit > MaxPiece {
		return fleet.Errorf(fleet.Invalid, "%d bytes of output requested, expected 1 to %d", r.Limit, MaxPiece)
	}
	return errors.Join(checkCommand(r.Command), r.From.validate())
}

// ReadOutputResponse is the output after the requested position.
type ReadOutputResponse struct {
	Next    OutputPlace `msgpack:"f"` // position for the next request
	Stdout  []byte      `msgpack:"o,omitempty"`
	Stderr  []byte      `msgpack:"e,omitempty"`
	Started int64       `msgpack:"t,omitempty"` // when the command began, by the host's clock
	Over    bool        `msgpack:"x,omitempty"` // the command has finished writing; any remaining output is in its result
}

// Validate checks the sizes.
func (r *ReadOutputResponse) Validate() error {
	return errors.Join(r.Next.validate(), checkSizes(size{"output", len(r.Stdout) + len(r.Stderr), MaxPiece}))
}

// MaxInventory limits the inventory bytes in one response.
const MaxInventory = 4 << 20

// maxParts limits the number of inventory parts in one request.
const maxParts = 100

// InventoryRequest asks a host for its signed inventory report, and for parts that a report
// references by digest.
type InventoryRequest struct {
	Collect  bool           `msgpack:"c,omitempty"` // collect the inventory again first
	Contents []fleet.Digest `msgpack:"d,omitempty"`
}

// Validate checks the number of requested parts.
func (r *InventoryRequest) Validate() error {
	return checkSizes(size{"contents", len(r.Contents), maxParts})
}

// InventoryResponse has the report, and the requested parts that still exist and fit. The
// caller requests any others again.
type InventoryResponse struct {
	Signed   []byte   `msgpack:"s"` // see ParseReport in node/feature/inventory
	Contents [][]byte `msgpack:"c,omitempty"`
}

// Validate checks the sizes.
func (r *InventoryResponse) Validate() error {
	all := len(r.Signed)
	for _, c := range r.Contents {
		all += len(c)
	}
	return checkSizes(size{"contents", len(r.Contents), maxParts}, size{"inventory", all, MaxInventory})
}

// InventoriesRequest asks a quorum member for other hosts' inventory: the reports after
// sequence number After (a long poll), parts by digest, or a chunk of its historical index.
type InventoriesRequest struct {
	Boot     string         `msgpack:"b,omitempty"` // Boot of the response that After came from; a mismatch restarts from the first report
	After    int64          `msgpack:"a,omitempty"`
	Contents []fleet.Digest `msgpack:"d,omitempty"`

	// Before requests the latest snapshot of the index, starting at Offset, if it covers days
	// before this one (in days since 1970).
	Before int64 `msgpack:"h,omitempty"`
	Offset int64 `msgpack:"o,omitempty"`
}

// Validate checks the sizes.
func (r *InventoriesRequest) Validate() error {
	return errors.Join(checkText("boot", r.Boot, maxShortText), checkSizes(size{"contents", len(r.Contents), maxParts}))
}

// InventoriesResponse has as much of the requested data as fits.
type InventoriesResponse struct {
	Boot     string   `msgpack:"b"`
	Last     int64    `msgpack:"l"` // sequence number of the last report, or the request's After if there is none
	Lists    [][]byte `msgpack:"s,omitempty"`
	Contents [][]byte `msgpack:"c,omitempty"`

	Copy  int64  `msgpack:"d,omitempty"` // day of the snapshot that Piece belongs to; 0 if none has older history
	Size  int64  `msgpack:"z,omitempty"` // total size of the snapshot
	Piece []byte `msgpack:"p,omitempty"`
}

// Validate checks the sizes.
func (r *InventoriesResponse) Validate() error {
	all := len(r.Piece)
	for _, list := range [][][]byte{r.Lists, r.Contents} {
		for _, b := range list {
			all += len(b)
		}
	}
	return errors.Join(checkText("boot", r.Boot, maxShortText), checkSizes(size{"inventories", all, MaxInventory}))
}

// TrustRequest carries the caller's trust.json.
type TrustRequest struct {
	Trust []byte `msgpack:"t"`
}

// Validate checks the size.
func (r *TrustRequest) Validate() error {
	return checkSizes(size{"trust", len(r.Trust), maxTrustBytes})
}

// TrustResponse is the host's trust.json after it has processed the caller's.
type TrustResponse struct {
	Trust []byte `msgpack:"t"`
}

// Validate checks the size.
func (r *TrustResponse) Validate() error {
	return checkSizes(size{"trust", len(r.Trust), maxTrustBytes})
}

// CandidateRequest fetches a host's request to become a voter or, with NewIssuer, a voter's
// request to rotate its issuing key.
type CandidateRequest struct {
	NewIssuer bool `msgpack:"i,omitempty"`
}

// CandidateResponse is a host's request to become a voter.
type CandidateResponse struct {
	Candidate []byte `msgpack:"c"`           // identity.NewCandidate
	Level     uint32 `msgpack:"f,omitempty"` // the newest feature level that the host knows, as in AppliedResponse
	System    string `msgpack:"o,omitempty"` // the host's GOOS; empty before release 0.5.0
}

// InstallQuorumRequest makes a host a quorum member. It carries the certificates that the root
// key signed for the host's candidate request, and trust.json.
type InstallQuorumRequest struct {
	QuorumCert []byte `msgpack:"q"` // DER
	IssuerCert []byte `msgpack:"i"` // DER
	Trust      []byte `msgpack:"t"`
}

// ForwardRequest forwards an operator's signed request, unchanged, from a voter to the leader.
// It is forwarded only once: a recipient that is not the leader returns NotLeader.
type ForwardRequest struct {
	Operation string             `msgpack:"o"`
	Body      []byte             `msgpack:"b"`           // exact JSON
	Proof     []byte             `msgpack:"p"`           // identity.SignProof
	Operator  fleet.OperatorName `msgpack:"u,omitempty"` // as authenticated by the voter; the leader verifies the proof itself
	Source    string             `msgpack:"s,omitempty"` // the address of the operator's client
	Claimed   string             `msgpack:"c,omitempty"` // see entry.Authority
}

// Validate checks the names and sizes.
func (r *ForwardRequest) Validate() error {
	if r.Operator != "" {
		if _, err := fleet.ParseOperatorName(string(r.Operator)); err != nil {
			return err
		}
	}
	if err := checkText("operation", r.Operation, maxShortText); err != nil {
		return err
	}
	return checkSizes(size{"body", len(r.Body), fleet.MaxChangeRequest}, size{"proof", len(r.Proof), 1 << 10})
}

// ForwardResponse is the operation's answer, JSON.
type ForwardResponse struct {
	Body []byte `msgpack:"b"`
}

// CoSignRequest asks a voter to sign a command's ticket from its own state.
type CoSignRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`
	Mint    uint32          `msgpack:"m"`
	Index   uint64          `msgpack:"i"` // log index that the voter must apply first
}

// Validate checks the command ID.
func (r *CoSignRequest) Validate() error { return checkCommand(r.Command) }

// MaxObstacle limits DeriveRequest.Obstacle, in bytes.
const MaxObstacle = 200

// DeriveRequest asks a voter to derive and sign the next record of an execution. Its
// fields are those of node/command/engine.Input.
type DeriveRequest struct {
	Execution   string         `msgpack:"e,omitempty"`
	Window      string         `msgpack:"w,omitempty"`
	Association string         `msgpack:"a,omitempty"`
	Time        int64          `msgpack:"t"`
	Stamp       int64          `msgpack:"s"`
	Index       uint64         `msgpack:"i"`
	Offline     []fleet.NodeID `msgpack:"o,omitempty"`
	Doubtful    []uint32       `msgpack:"d,omitempty"`
	Obstacle    string         `msgpack:"b,omitempty"`
	Parent      string         `msgpack:"p,omitempty"`
	Event       *EventKey      `msgpack:"v,omitempty"`
	Unlike      []string       `msgpack:"u,omitempty"` // "TASK REASON" for each task whose reference hosts are unusable
}

// EventKey names an event that triggers a runbook. Each voter reads it from its own audit trail.
type EventKey struct {
	Runbook string `msgpack:"r"`
	Line    uint64 `msgpack:"l"`
	Index   uint32 `msgpack:"i"` // index among the line's events that the runbook's owner may read
}

// Validate requires exactly one of Execution, Window, Association, Parent and Event, and
// limits the size of Obstacle.
func (r *DeriveRequest) Validate() error {
	subjects := slices.DeleteFunc([]string{r.Execution, r.Window, r.Association, r.Parent}, func(s string) bool { return s == "" })
	if r.Event != nil {
		subjects = append(subjects, r.Event.Runbook)
	}
	if len(subjects) != 1 || len(r.Obstacle) > MaxObstacle {
		return fleet.Errorf(fleet.Invalid, "invalid derive request: expected exactly one of Execution, Window, Association, Parent and Event, and an Obstacle of at most %d bytes", MaxObstacle)
	}
	return nil
}

// DeriveResponse is the voter's signature over the record that it derived.
type DeriveResponse struct {
	Signature []byte `msgpack:"s"`
	Effect    []byte `msgpack:"x,omitempty"` // signature over the record's effect, if it has one
}

// CoSignResponse is the voter's signature.
type CoSignResponse struct {
	Signature []byte `msgpack:"s"` // ticket.Signature, 72 bytes
}

// Validate checks the size.
func (r *CoSignResponse) Validate() error {
	if len(r.Signature) != 72 {
		return fleet.Errorf(fleet.Invalid, "ticket signature has %d bytes, expected 72", len(r.Signature))
	}
	return nil
}

// SecretKeyMessage is a secret key with signatures (identity.ParseSecretKey). The leader sets
// Key to request a signature, and leaves it empty to request a key.
type SecretKeyMessage struct {
	Key []byte `msgpack:"k,omitempty"`
}

// ReadIndexResponse is the log index that a linearizable read must wait for.
type ReadIndexResponse struct {
	Index uint64 `msgpack:"i"`
}

// AppliedResponse has a voter's applied index, its time, and the highest feature level
// (raftfsm/entry) that it supports. Releases that predate feature levels send 0, which means
// the first level.
type AppliedResponse struct {
	Index uint64 `msgpack:"i"`
	Time  int64  `msgpack:"t"`
	Level uint32 `msgpack:"f,omitempty"`

	// Expires is when the host's quorum certificate expires, in Unix nanoseconds.
	Expires int64 `msgpack:"e,omitempty"`

	Rebooting bool `msgpack:"r,omitempty"` // a command or association is about to reboot the host
}

// StateHashRequest asks for the digest of the state at a log entry of the kind
// Marks.
type StateHashRequest struct {
	Index uint64 `msgpack:"i"`
}

// StateHashResponse is the state digest, or zero if the host has none for that entry.
type StateHashResponse struct {
	Hash fleet.Digest `msgpack:"h"`
}

// BackupsResponse is the status of each backup schedule on a voter.
type BackupsResponse struct {
	Rows []BackupRow `msgpack:"r,omitempty"`
}

// BackupRow is the status of one backup schedule.
type BackupRow struct {
	Schedule fleet.ScheduleName `msgpack:"s"`
	Last     int64              `msgpack:"t,omitempty"` // time of the last successful backup, in Unix seconds; 0 if none
	File     string             `msgpack:"f,omitempty"` // file name in the schedule's directory
	Size     int64              `msgpack:"z,omitempty"`
	Problem  string             `msgpack:"p,omitempty"` // why there is no newer backup; escaped with Printable
	Remedy   string             `msgpack:"h,omitempty"` // escaped with Printable
}

// Validate checks every row.
func (r *BackupsResponse) Validate() error {
	for _, row := range r.Rows {
		if _, err := fleet.ParseScheduleName(string(row.Schedule)); err != nil {
			return err
		}
		for _, text := range []string{row.File, row.Problem, row.Remedy} {
			if err := checkText("backup", text, maxErrorText); err != nil {
				return err
			}
		}
	}
	return nil
}

// VouchRequest describes the Raft store of a caller that has just started, so that peers can
// detect data loss.
type VouchRequest struct {
	Term  uint64 `msgpack:"t"`
	Index uint64 `msgpack:"i"`
	Vote  uint64 `msgpack:"v"` // last term in which it voted
}

// maxMissing bounds the text of a VouchResponse.
const maxMissing = 256

// VouchResponse describes data that the caller once acknowledged but no longer has. Missing
// is empty if the responder knows of none.
type VouchResponse struct {
	Missing  string `msgpack:"m,omitempty"`
	Nonvoter bool   `msgpack:"n,omitempty"` // the responder has no vote; absent up to release 0.4.0
}

// Validate checks the text.
func (r *VouchResponse) Validate() error { return checkText("missing", r.Missing, maxMissing) }

// RelayRequest asks a quorum member to call a host over that host's reverse connection.
type RelayRequest struct {
	Node   fleet.NodeID `msgpack:"n"`
	Method string       `msgpack:"m"`
	Body   []byte       `msgpack:"b"` // the encoded request
}

// Validate checks the node ID and the size.
func (r *RelayRequest) Validate() error {
	if err := checkNode(r.Node); err != nil {
		return err
	}
	return checkSizes(size{"method", len(r.Method), maxShortText}, size{"body", len(r.Body), maxRelayed})
}

// RelayResponse is the host's response. Found is false if the host is not connected to the
// relaying member.
type RelayResponse struct {
	Found bool       `msgpack:"f,omitempty"`
	Body  []byte     `msgpack:"b,omitempty"` // the encoded response
	Error *errorBody `msgpack:"e,omitempty"` // the host's error, instead of Body
}

// Err returns the host's error, or nil if the call succeeded or the host was not found.
func (r *RelayResponse) Err() error {
	if r.Error == nil {
		return nil
	}
	return r.Error.toError()
}

func checkNode(id fleet.NodeID) error {
	_, err := fleet.ParseNodeID(string(id))
	return err
}

func checkOptionalNode(id fleet.NodeID) error {
	if id == "" {
		return nil
	}
	return checkNode(id)
}

func checkCommand(id fleet.CommandID) error {
	_, err := fleet.ParseCommandID(string(id))
	return err
}

// checkHostText checks that a host's version and warnings are short and printable.
func checkHostText(version string, warnings []string) error {
	if err := checkText("version", version, maxShortText); err != nil {
		return err
	}
	if len(warnings) > MaxWarnings {
		return fleet.Errorf(fleet.Invalid, "got %d warnings, expected at most %d", len(warnings), MaxWarnings)
	}
	for _, w := range warnings {
		if err := checkText("warning", w, MaxWarningText); err != nil {
			return err
		}
	}
	return nil
}

// checkText accepts at most max bytes of printable text.
func checkText(what, s string, max int) error {
	if len(s) > max {
		return fleet.Errorf(fleet.Invalid, "%s has %d bytes, expected at most %d", what, len(s), max)
	}
	// Escaping leaves printable text unchanged.
	if shorten.Printable(s, max) != s {
		return fleet.Errorf(fleet.Invalid, "%s %.80q contains non-printable characters", what, s)
	}
	return nil
}

// size is a field's name for errors, its length and its limit.
type size struct {
	what string
	n    int
	max  int
}

func checkSizes(sizes ...size) error {
	for _, s := range sizes {
		if s.n > s.max {
			return fleet.Errorf(fleet.TooLarge, "%s has length %d, expected at most %d", s.what, s.n, s.max)
		}
	}
	return nil
}
