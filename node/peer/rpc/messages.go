package rpc

import (
	"errors"
	"slices"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/wire"
)

// What a []byte holds that is signed or defined elsewhere is named in its
// comment; it is carried as it is and checked by whoever opens it.

// Empty is a request or an answer that says nothing.
type Empty struct{}

// Limits of what hosts say of themselves.
const (
	MaxWarnings    = 8
	MaxWarningText = 256 // bytes of one warning
	maxShortText   = 64  // bytes of a version or a boot ID
)

// HeartbeatRequest is what a host says to a quorum host every few seconds.
type HeartbeatRequest struct {
	Nonce        [16]byte `msgpack:"n"` // comes back in the answer: its time is not older than this question
	Version      string   `msgpack:"v"`
	TrustVersion uint32   `msgpack:"t"` // of the trust.json held
	ViewIndex    uint64   `msgpack:"i"` // of the view held; 0 asks for all of it
	Boot         string   `msgpack:"b"` // changes when the agent is started
	Warnings     []string `msgpack:"w,omitempty"`
	TrustEpoch   uint32   `msgpack:"e"`           // of the trust.json held
	Quorum       bool     `msgpack:"q,omitempty"` // the caller has a quorum half that was given its place: is it Outside?

	// Program is the SHA-256 of the program that runs; zero where that is not
	// known, as of a release before this field.
	Program fleet.Digest `msgpack:"p"`
	Keys    uint32       `msgpack:"k,omitempty"` // version of the gossip keys held; 0 asks for them

	// Inventory is the SHA-256 of the newest signed list of what this host has
	// (node/feature/inventory); nil while there is none.
	Inventory *fleet.Digest `msgpack:"y,omitempty"`

	// Assignments is the digest of this host's list of associations; nil in releases without them.
	Assignments *fleet.Digest `msgpack:"as,omitempty"`

	Unpacks bool `msgpack:"z,omitempty"` // the caller reads PackedView

	Level uint32 `msgpack:"f,omitempty"` // the highest feature level that the caller supports; 0 before release 0.4.0
}

// Validate checks the limits of the text.
func (r *HeartbeatRequest) Validate() error {
	if err := checkText("boot", r.Boot, maxShortText); err != nil {
		return err
	}
	return checkSaid(r.Version, r.Warnings)
}

// HeartbeatResponse is a quorum host's answer.
type HeartbeatResponse struct {
	Nonce      [16]byte     `msgpack:"n"`
	Time       int64        `msgpack:"t"`           // the fleet's, as the quorum host has it
	Trust      []byte       `msgpack:"s,omitempty"` // trust.json, when newer
	View       []ViewRow    `msgpack:"v,omitempty"` // what changed since ViewIndex
	ViewIndex  uint64       `msgpack:"i"`           // what the view covers after these rows
	Leader     fleet.NodeID `msgpack:"l,omitempty"`
	NodeRecord []byte       `msgpack:"r,omitempty"` // a newer one of the caller's own
	Clones     []string     `msgpack:"c,omitempty"` // where hosts are heard from that say they are the caller

	// Dial says whether the leader can dial the caller: a number of
	// presence.Dial; 0 for not known.
	Dial uint8 `msgpack:"d,omitempty"`

	Version string `msgpack:"p,omitempty"` // of the program on the quorum host

	// Outside says, to a host with a quorum half, that this one leads and that
	// Raft's committed configuration does not name the caller.
	Outside bool `msgpack:"o,omitempty"`

	Keys *GossipKeys `msgpack:"k,omitempty"` // the gossip keys, when others than the caller has

	Starts uint32 `msgpack:"a,omitempty"` // how often the caller was started in the last ten minutes

	Ahead int64 `msgpack:"h,omitempty"` // how far Time is ahead of the quorum host's clock, in nanoseconds

	// Assignments is the digest of the list that the caller should have, if it sent its own.
	Assignments *fleet.Digest `msgpack:"as,omitempty"`

	// PackedView replaces a long View, and may repeat rows that the caller has: see PackView.
	PackedView []byte `msgpack:"z,omitempty"`

	// NextRoot is set while this voter has confirmed the replacement of the root key.
	NextRoot *fleet.RootKeyConfirmation `msgpack:"nr,omitempty"`
}

// GossipKeys are the keys of the ring: the first seals, all open.
type GossipKeys struct {
	Version uint32   `msgpack:"v"`
	Keys    [][]byte `msgpack:"k"`
}

func (k *GossipKeys) validate() error {
	if k == nil {
		return nil
	}
	if k.Version == 0 || len(k.Keys) < 1 || len(k.Keys) > 2 {
		return fleet.Errorf(fleet.Invalid, "%d gossip keys of version %d", len(k.Keys), k.Version)
	}
	for _, key := range k.Keys {
		if len(key) != 32 {
			return fleet.Errorf(fleet.Invalid, "a gossip key of %d bytes", len(key))
		}
	}
	return nil
}

// Validate checks the rows.
func (r *HeartbeatResponse) Validate() error {
	if err := checkSaid(r.Version, nil); err != nil {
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

// maxClones bounds the addresses that are told of one node.
const maxClones = 8

func checkClones(sources []string) error {
	if len(sources) > maxClones {
		return fleet.Errorf(fleet.Invalid, "%d addresses of one node are over the limit of %d", len(sources), maxClones)
	}
	for _, s := range sources {
		if err := checkText("address", s, 64); err != nil {
			return err
		}
	}
	return nil
}

// ViewRow is what every host may know of another.
type ViewRow struct {
	ID      fleet.NodeID      `msgpack:"i"`
	Name    string            `msgpack:"n,omitempty"`
	Labels  map[string]string `msgpack:"l,omitempty"`
	Address string            `msgpack:"a,omitempty"`
	Removed bool              `msgpack:"x,omitempty"` // no longer in the fleet; only ID is set
}

func (r *ViewRow) validate() error {
	if err := checkNode(r.ID); err != nil || r.Removed {
		return err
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

// ReportRequest brings one host's result of one invocation.
type ReportRequest struct {
	Result []byte `msgpack:"r"`           // ticket.SignResult
	Detail []byte `msgpack:"d,omitempty"` // runcmd's detail, at most 64 KiB
}

// Validate checks the sizes.
func (r *ReportRequest) Validate() error {
	return checkSizes(size{"result", len(r.Result), 8 << 10}, size{"detail", len(r.Detail), 64 << 10})
}

// ReportResponse says that the result was decided.
type ReportResponse struct {
	Index uint64 `msgpack:"i"` // log index that holds it; never 0
}

// Validate refuses an acknowledgement that acknowledges nothing.
func (r *ReportResponse) Validate() error {
	if r.Index == 0 {
		return fleet.Errorf(fleet.Invalid, "acknowledged without a log index")
	}
	return nil
}

// ForwardReportRequest is a host's report that reached a voter which is not
// the leader. Node is the host whose connection brought it.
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

// BlobHead begins a stream: it says which blob follows or is asked for.
type BlobHead struct {
	Digest fleet.Digest `msgpack:"d"`
	Size   int64        `msgpack:"s,omitempty"` // PutBlob, CopyBlob: exact number of bytes that follow
	Spare  bool         `msgpack:"f,omitempty"` // CopyBlob: only where no other blob has to go for it
}

// ParseBlobHead decodes the head of PutBlob, CopyBlob and GetBlob.
func ParseBlobHead(head []byte) (BlobHead, error) {
	var h BlobHead
	if err := wire.Unmarshal(head, &h); err != nil {
		return h, fleet.Errorf(fleet.Invalid, "%w", err)
	}
	if h.Digest.IsZero() || h.Size < 0 || h.Size > fleet.MaxBinary {
		return h, fleet.Errorf(fleet.Invalid, "blob without a digest, or of %d bytes where %d are allowed", h.Size, fleet.MaxBinary)
	}
	return h, nil
}

// MaxDetails bounds the details of one CopyDetailsRequest together.
const MaxDetails = 1 << 20

// CopyDetailsRequest brings details of results, which are small and many, to a
// second voter.
type CopyDetailsRequest struct {
	Details [][]byte `msgpack:"d"`
}

// Validate checks the sizes.
func (r *CopyDetailsRequest) Validate() error {
	for _, d := range r.Details {
		if err := checkSizes(size{"detail", len(d), 64 << 10}); err != nil {
			return err
		}
	}
	return nil
}

// MaxAskedBlobs is how many blobs one MissingBlobs asks for.
const MaxAskedBlobs = 1024

// MissingBlobs names blobs, and in the answer those of them that the voter does
// not have.
type MissingBlobs struct {
	Digests []fleet.Digest `msgpack:"d"`
}

// Validate checks the number.
func (r *MissingBlobs) Validate() error {
	if len(r.Digests) > MaxAskedBlobs {
		return fleet.Errorf(fleet.TooLarge, "%d blobs are asked for, at most %d are allowed", len(r.Digests), MaxAskedBlobs)
	}
	return nil
}

// MakeHistoryRequest has a voter store the rows of an ended command as the blob
// that a leader is about to seal them as.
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

// ChangeAddressRequest says where the caller now answers.
type ChangeAddressRequest struct {
	Change []byte `msgpack:"c"` // identity.NewAddressChange
}

// ChangeAddressResponse brings the node record with the new address.
type ChangeAddressResponse struct {
	NodeRecord []byte `msgpack:"r"`
}

// LeaveRequest says that the caller goes out of the fleet for good.
type LeaveRequest struct {
	Farewell []byte `msgpack:"f"` // identity.NewLeave
}

// AppointRequest brings an operator whom the root key appoints.
type AppointRequest struct {
	Request []byte `msgpack:"r"` // JSON, fleet.CreateOperatorRequest
	Proof   []byte `msgpack:"p"` // identity.SignProof, by the root key
}

// AppointResponse is the operator that was made.
type AppointResponse struct {
	Result []byte `msgpack:"r"` // JSON, fleet.CreateOperatorResult
}

// ListedRequest asks another host whether its ring lists the caller, and says
// which trust.json that holds.
type ListedRequest struct {
	Epoch   uint32 `msgpack:"e"`
	Version uint32 `msgpack:"v"`
}

// ListedResponse says whether the ring of the host that answers lists its caller
// as alive.
type ListedResponse struct {
	Listed bool `msgpack:"l"`

	// Trust is the trust.json of the host that answers, if it is newer: the root
	// key signed it, so that it does not matter who passes it on. So hosts hear of
	// voters whom those that they know cannot tell them of any more.
	Trust []byte `msgpack:"t,omitempty"`
}

// Validate checks the sizes.
func (r *ListedResponse) Validate() error { return checkSizes(size{"trust", len(r.Trust), 64 << 10}) }

// LeaveResponse says that it is decided.
type LeaveResponse struct {
	At int64 `msgpack:"t"` // stamp
}

// DeliverRequest brings a command to a host. The host trusts nothing in it but
// the signatures of the ticket and the digests that stand there.
type DeliverRequest struct {
	Ticket       []byte     `msgpack:"t"` // ticket.Signed
	Index        uint32     `msgpack:"i"` // of the host among the targets
	Path         [][32]byte `msgpack:"p,omitempty"`
	Document     []byte     `msgpack:"d"` // content
	DocumentName string     `msgpack:"n"`
	Parameters   []byte     `msgpack:"a,omitempty"` // canonical msgpack
	Trust        []byte     `msgpack:"s,omitempty"` // trust.json, when the host's may be older

	// Operator is who sent it, for turns on a busy host. No signature covers it: who
	// brings the command can delay it anyway.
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
	return checkSizes(size{"ticket", len(r.Ticket), 8 << 10}, size{"path", len(r.Path), 32},
		size{"document", len(r.Document), 64 << 10}, size{"parameters", len(r.Parameters), 192 << 10}, size{"trust", len(r.Trust), 64 << 10})
}

// MeetRequest asks a host to open a connection (transport.Return) to a quorum host,
// which passes an operator's program on over it.
type MeetRequest struct {
	At    fleet.NodeID `msgpack:"a"` // the quorum host: another may have carried the request
	Token [16]byte     `msgpack:"t"` // the first bytes on that connection

	Source string `msgpack:"s,omitempty"` // the client's IP:PORT as the quorum host sees it
}

// Validate checks the ID.
func (r *MeetRequest) Validate() error { return checkNode(r.At) }

// RecordRequest brings a piece of the recording of a session.
type RecordRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	N       uint32          `msgpack:"n"` // of the piece, from 0
	Sealed  []byte          `msgpack:"s"`
}

// Validate checks the ID and the size.
func (r *RecordRequest) Validate() error {
	if _, err := fleet.ParseCommandID(string(r.Command)); err != nil {
		return err
	}
	return checkSizes(size{"piece", len(r.Sealed), 192 << 10})
}

// RecordHead names the recording that is read; it is the head of a stream.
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
	return checkSizes(size{"signature", len(r.Signature), 64}, size{"piece", len(r.Sealed), 192 << 10})
}

// SessionsRequest asks a voter for one page of its session summaries.
type SessionsRequest struct {
	Query fleet.ListSessionSummariesRequest `msgpack:"q"`
}

// SessionsResponse is that page.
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

// CancelRequest ends a command on a host, or keeps it from beginning there. The
// host trusts nothing in it but the signature of the Cancel. The answer is a
// DeliverResponse: Accepted while the command is being ended, Done with its
// result, also if it never came, Refused without one if the Cancel cannot be
// verified.
type CancelRequest struct {
	Cancel []byte     `msgpack:"c"` // ticket.SignedCancel
	Index  uint32     `msgpack:"i"` // of the host among the targets
	Path   [][32]byte `msgpack:"p,omitempty"`
	Trust  []byte     `msgpack:"s,omitempty"` // trust.json, when the host's may be older
}

// Validate checks the sizes.
func (r *CancelRequest) Validate() error {
	return checkSizes(size{"cancel", len(r.Cancel), 4 << 10}, size{"path", len(r.Path), 32}, size{"trust", len(r.Trust), 64 << 10})
}

// ReleaseRequest says that the turn of a staged command has come. The host trusts
// nothing in it but the signature of the Release, and compares that with the
// ticket that it holds. The answer is a DeliverResponse: Accepted when the command
// has begun, Staged while all else of the host is before it, Done with its result,
// NotHere if it has no such command, Refused if the Release cannot be verified.
type ReleaseRequest struct {
	Release []byte `msgpack:"r"`           // ticket.SignedRelease
	Trust   []byte `msgpack:"s,omitempty"` // trust.json, when the host's may be older
}

// Validate checks the sizes.
func (r *ReleaseRequest) Validate() error {
	return checkSizes(size{"release", len(r.Release), 4 << 10}, size{"trust", len(r.Trust), 64 << 10})
}

// DeliverState is what a host has done about one command.
type DeliverState uint8

// States of a delivery. The numbers cross the wire: append only.
const (
	DeliverAccepted DeliverState = 1 // in its journal; the result will be reported
	DeliverDone     DeliverState = 2 // has a result: it is in the answer
	DeliverRefused  DeliverState = 3 // will not run it: Reason, and a signed result if it could verify the ticket
	DeliverNotReady DeliverState = 4 // cannot decide now (no fleet time, queue full): deliver again later
	DeliverStaged   DeliverState = 5 // in its journal; it begins when a Release says so, and has not
	DeliverNotHere  DeliverState = 6 // was to begin what it does not hold: it has to be delivered first
)

// DeliverResponse is the host's answer to Deliver, Cancel, Release and
// QueryCommand.
type DeliverResponse struct {
	State  DeliverState `msgpack:"s"`
	Result []byte       `msgpack:"r,omitempty"` // ticket.SignResult
	Detail []byte       `msgpack:"d,omitempty"`
	Reason string       `msgpack:"m,omitempty"` // for a person, at most 256 bytes
}

// Validate checks the sizes and cleans the reason, which is foreign text.
func (r *DeliverResponse) Validate() error {
	if r.State < DeliverAccepted || r.State > DeliverNotHere {
		return fleet.Errorf(fleet.Invalid, "delivery state %d is not known", r.State)
	}
	r.Reason = clean(r.Reason, MaxWarningText)
	return checkSizes(size{"result", len(r.Result), 8 << 10}, size{"detail", len(r.Detail), 64 << 10})
}

// QueryCommandRequest asks a host what became of a command. A host that never
// heard of it answers NotFound.
type QueryCommandRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`
}

// Validate checks the command ID.
func (r *QueryCommandRequest) Validate() error { return checkCommand(r.Command) }

const (
	// MaxPiece is how much of a command's output one ReadOutput gives.
	MaxPiece = 64 << 10
	// ReadWait is how long a host waits for output that there is not yet.
	ReadWait = 10 * time.Second

	maxStep = 1 << 10 // of any document
)

// ReadOutputRequest asks a host for what a running command has written after a
// place. A host waits for it, up to ReadWait.
type ReadOutputRequest struct {
	Command fleet.CommandID `msgpack:"c"`
	Attempt uint32          `msgpack:"a"`
	From    OutputPlace     `msgpack:"f"`
	Limit   uint32          `msgpack:"m"`           // bytes; at most MaxPiece
	Newest  bool            `msgpack:"n,omitempty"` // the end of what came, not the beginning
}

// OutputPlace is a step of a command, and how many bytes of its streams lie
// before the place.
type OutputPlace struct {
	Step   uint32 `msgpack:"p,omitempty"`
	Stdout uint64 `msgpack:"o,omitempty"`
	Stderr uint64 `msgpack:"e,omitempty"`
}

func (p OutputPlace) validate() error {
	if p.Step > maxStep || max(p.Stdout, p.Stderr) > 1<<62 {
		return fleet.Errorf(fleet.Invalid, "no output has the place %d, %d, %d", p.Step, p.Stdout, p.Stderr)
	}
	return nil
}

// Validate checks the command ID and the place.
func (r *ReadOutputRequest) Validate() error {
	if r.Limit == 0 || r.Limit > MaxPiece {
		return fleet.Errorf(fleet.Invalid, "%d bytes of output are asked for, 1 to %d are allowed", r.Limit, MaxPiece)
	}
	return errors.Join(checkCommand(r.Command), r.From.validate())
}

// ReadOutputResponse is what came after that place.
type ReadOutputResponse struct {
	Next    OutputPlace `msgpack:"f"` // where to go on
	Stdout  []byte      `msgpack:"o,omitempty"`
	Stderr  []byte      `msgpack:"e,omitempty"`
	Started int64       `msgpack:"t,omitempty"` // when the command began, by the host's clock
	Over    bool        `msgpack:"x,omitempty"` // it writes no more: the rest is in its result
}

// Validate checks the sizes.
func (r *ReadOutputResponse) Validate() error {
	return errors.Join(r.Next.validate(), checkSizes(size{"output", len(r.Stdout) + len(r.Stderr), MaxPiece}))
}

// MaxInventory is how many bytes of its inventory a host gives in one answer.
const MaxInventory = 4 << 20

// maxParts bounds the contents that are asked for at once.
const maxParts = 100

// InventoryRequest asks a host for the signed list of what it has, and for
// contents that a list of its named.
type InventoryRequest struct {
	Collect  bool           `msgpack:"c,omitempty"` // look anew first
	Contents []fleet.Digest `msgpack:"d,omitempty"`
}

// Validate checks the number.
func (r *InventoryRequest) Validate() error {
	return checkSizes(size{"contents", len(r.Contents), maxParts})
}

// InventoryResponse has the list, and those of the contents that are still there
// and fit: who misses one asks again.
type InventoryResponse struct {
	Signed   []byte   `msgpack:"s"` // of node/feature/inventory: ParseReport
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

// InventoriesRequest asks a quorum host what it has heard of others: the lists that
// came after a number that it gave, or contents that lists named. It waits a while
// for a new list. Or for a piece of what it knows of days that are over.
type InventoriesRequest struct {
	Boot     string         `msgpack:"b,omitempty"` // of the answer that After is from; another one begins at the first list
	After    int64          `msgpack:"a,omitempty"`
	Contents []fleet.Digest `msgpack:"d,omitempty"`

	// Before asks for the newest copy of the index, from Offset on, if that knows of
	// days before this one, counted from 1970.
	Before int64 `msgpack:"h,omitempty"`
	Offset int64 `msgpack:"o,omitempty"`
}

// Validate checks the sizes.
func (r *InventoriesRequest) Validate() error {
	return errors.Join(checkText("boot", r.Boot, maxShortText), checkSizes(size{"contents", len(r.Contents), maxParts}))
}

// InventoriesResponse has what fits of that.
type InventoriesResponse struct {
	Boot     string   `msgpack:"b"`
	Last     int64    `msgpack:"l"` // the number of the last list; that of the request when there is none
	Lists    [][]byte `msgpack:"s,omitempty"`
	Contents [][]byte `msgpack:"c,omitempty"`

	Copy  int64  `msgpack:"d,omitempty"` // the day of the copy that Piece is of; 0: there is none that knows more
	Size  int64  `msgpack:"z,omitempty"` // of that copy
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

// TrustRequest tells a host which trust.json the caller holds.
type TrustRequest struct {
	Trust []byte `msgpack:"t"`
}

// Validate checks the size.
func (r *TrustRequest) Validate() error { return checkSizes(size{"trust", len(r.Trust), 64 << 10}) }

// TrustResponse is the trust.json that a host holds after that.
type TrustResponse struct {
	Trust []byte `msgpack:"t"`
}

// Validate checks the size.
func (r *TrustResponse) Validate() error { return checkSizes(size{"trust", len(r.Trust), 64 << 10}) }

// CandidateRequest asks for a host's request to become a voter; with NewIssuer,
// for that of a voter to issue with a new key.
type CandidateRequest struct {
	NewIssuer bool `msgpack:"i,omitempty"`
}

// CandidateResponse is a host's request to become a voter.
type CandidateResponse struct {
	Candidate []byte `msgpack:"c"`           // identity.NewCandidate
	Level     uint32 `msgpack:"f,omitempty"` // the newest feature level that the host knows, as in AppliedResponse
}

// InstallQuorumRequest makes a host a quorum host: the certificates that the
// root key signed for its candidate request and the trust.json that names it.
type InstallQuorumRequest struct {
	QuorumCert []byte `msgpack:"q"` // DER
	IssuerCert []byte `msgpack:"i"` // DER
	Trust      []byte `msgpack:"t"`
}

// ForwardRequest carries an operator's request from the voter that he reached
// to the leader, as he signed it. It is forwarded once: a leader that is none
// answers NotLeader.
type ForwardRequest struct {
	Operation string             `msgpack:"o"`
	Body      []byte             `msgpack:"b"`           // exact JSON
	Proof     []byte             `msgpack:"p"`           // identity.SignProof
	Operator  fleet.OperatorName `msgpack:"u,omitempty"` // whom the voter authenticated; the leader checks the proof itself
	Source    string             `msgpack:"s,omitempty"` // the address of the operator's client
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
	return checkSizes(size{"body", len(r.Body), 1 << 20}, size{"proof", len(r.Proof), 1 << 10})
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
	Index   uint64          `msgpack:"i"` // log index to wait for before looking
}

// Validate checks the command ID.
func (r *CoSignRequest) Validate() error { return checkCommand(r.Command) }

// MaxObstacle limits DeriveRequest.Obstacle, in bytes.
const MaxObstacle = 200

// DeriveRequest asks a voter to derive and sign the next record of an execution. Its
// fields are those of node/command/derive.Input.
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
	Index   uint32 `msgpack:"i"` // among the events of the line that the runbook's owner may read
}

// Validate requires exactly one subject.
func (r *DeriveRequest) Validate() error {
	subjects := slices.DeleteFunc([]string{r.Execution, r.Window, r.Association, r.Parent}, func(s string) bool { return s == "" })
	if r.Event != nil {
		subjects = append(subjects, r.Event.Runbook)
	}
	if len(subjects) != 1 || len(r.Obstacle) > MaxObstacle {
		return fleet.Errorf(fleet.Invalid, "expected one execution, window, association or event, and an obstacle of at most %d bytes", MaxObstacle)
	}
	return nil
}

// DeriveResponse is the voter's signature over the record that it derived.
type DeriveResponse struct {
	Signature []byte `msgpack:"s"`
	Effect    []byte `msgpack:"x,omitempty"` // over the statement of its effect, if it has one
}

// CoSignResponse is the voter's signature.
type CoSignResponse struct {
	Signature []byte `msgpack:"s"` // ticket.Signature, 72 bytes
}

// Validate checks the size.
func (r *CoSignResponse) Validate() error {
	if len(r.Signature) != 72 {
		return fleet.Errorf(fleet.Invalid, "ticket signature of %d bytes: 72 expected", len(r.Signature))
	}
	return nil
}

// SecretKeyMessage is a secret key with signatures (identity.ParseSecretKey). A
// leader that brings one asks for a signature, one that brings none for a key.
type SecretKeyMessage struct {
	Key []byte `msgpack:"k,omitempty"`
}

// ReadIndexResponse is the log index that a linearizable read must wait for.
type ReadIndexResponse struct {
	Index uint64 `msgpack:"i"`
}

// AppliedResponse is the last log index that the voter applied, its clock, and
// the newest feature level (raftfsm/entry) that it knows; 0 from a release
// before there were levels, which is the first.
type AppliedResponse struct {
	Index uint64 `msgpack:"i"`
	Time  int64  `msgpack:"t"`
	Level uint32 `msgpack:"f,omitempty"`

	// Expires is when the quorum certificate of the host ends, Unix nanoseconds.
	Expires int64 `msgpack:"e,omitempty"`

	Rebooting bool `msgpack:"r,omitempty"` // a command or association is about to reboot the host
}

// StateHashRequest asks for the digest of the state at a log entry of the kind
// Marks.
type StateHashRequest struct {
	Index uint64 `msgpack:"i"`
}

// StateHashResponse is that digest; zero when the host has none of this entry.
type StateHashResponse struct {
	Hash fleet.Digest `msgpack:"h"`
}

// BackupsResponse is how a voter stands with each schedule of backups.
type BackupsResponse struct {
	Rows []BackupRow `msgpack:"r,omitempty"`
}

// BackupRow is how it stands with one.
type BackupRow struct {
	Schedule fleet.ScheduleName `msgpack:"s"`
	Last     int64              `msgpack:"t,omitempty"` // when the newest good one was made, Unix seconds; 0: there is none
	File     string             `msgpack:"f,omitempty"` // its name in the directory of the schedule
	Size     int64              `msgpack:"z,omitempty"`
	Problem  string             `msgpack:"p,omitempty"` // Printable; why there is no newer one
	Remedy   string             `msgpack:"h,omitempty"` // Printable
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

// VouchRequest is how far the store of the caller, which has just started, had
// come.
type VouchRequest struct {
	Term  uint64 `msgpack:"t"`
	Index uint64 `msgpack:"i"`
	Vote  uint64 `msgpack:"v"` // last term in which it voted
}

// maxMissing bounds the text of a VouchResponse.
const maxMissing = 256

// VouchResponse says what the caller's store lacks of what it acknowledged; ""
// is nothing that the host that answers knows of.
type VouchResponse struct {
	Missing string `msgpack:"m,omitempty"`
}

// Validate checks the text.
func (r *VouchResponse) Validate() error { return checkText("missing", r.Missing, maxMissing) }

// RelayRequest asks a quorum host to call a host that keeps a connection open
// to it.
type RelayRequest struct {
	Node   fleet.NodeID `msgpack:"n"`
	Method string       `msgpack:"m"`
	Body   []byte       `msgpack:"b"` // of the method's request
}

// Validate checks the node ID and the size.
func (r *RelayRequest) Validate() error {
	if err := checkNode(r.Node); err != nil {
		return err
	}
	return checkSizes(size{"method", len(r.Method), maxShortText}, size{"body", len(r.Body), maxRelayed})
}

// RelayResponse is the host's answer. Found is false if the host has no
// connection open to the one that was asked.
type RelayResponse struct {
	Found bool       `msgpack:"f,omitempty"`
	Body  []byte     `msgpack:"b,omitempty"` // of the method's answer
	Error *errorBody `msgpack:"e,omitempty"` // the host's own error, instead
}

// Err is the host's own error; nil if it answered, or was not found.
func (r *RelayResponse) Err() error {
	if r.Error == nil {
		return nil
	}
	return r.Error.toError()
}

// PresenceResponse is whom a voter has heard of.
type PresenceResponse struct {
	Rows []PresenceRow `msgpack:"r,omitempty"`
}

// PresenceRow is the last that a voter heard of one host.
type PresenceRow struct {
	ID       fleet.NodeID `msgpack:"i"`
	LastSeen int64        `msgpack:"t"` // the voter's clock; 0 for not yet
	Version  string       `msgpack:"v,omitempty"`
	Warnings []string     `msgpack:"w,omitempty"`
	Clones   []string     `msgpack:"c,omitempty"` // where hosts are heard from that say they are this one
	Reverse  bool         `msgpack:"o,omitempty"` // the host keeps a connection open to the voter
	Dial     uint8        `msgpack:"d,omitempty"` // presence.Dial
	Program  fleet.Digest `msgpack:"p"`           // that the host runs; zero for not known
	Keys     uint32       `msgpack:"k,omitempty"` // version of the gossip keys that the host holds
	Starts   uint32       `msgpack:"s,omitempty"` // how often it was started in the last ten minutes

	Associations bool `msgpack:"as,omitempty"` // its release supports them
}

// Validate checks every row.
func (r *PresenceResponse) Validate() error {
	for i := range r.Rows {
		if err := checkNode(r.Rows[i].ID); err != nil {
			return err
		}
		if err := checkSaid(r.Rows[i].Version, r.Rows[i].Warnings); err != nil {
			return err
		}
		if err := checkClones(r.Rows[i].Clones); err != nil {
			return err
		}
	}
	return nil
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

// checkSaid checks what a host says of itself: short, printable text.
func checkSaid(version string, warnings []string) error {
	if err := checkText("version", version, maxShortText); err != nil {
		return err
	}
	if len(warnings) > MaxWarnings {
		return fleet.Errorf(fleet.Invalid, "%d warnings: at most %d", len(warnings), MaxWarnings)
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
		return fleet.Errorf(fleet.Invalid, "%s of %d bytes: at most %d", what, len(s), max)
	}
	if clean(s, len(s)+len("…")) != s {
		return fleet.Errorf(fleet.Invalid, "%s %.80q holds characters that cannot be shown", what, s)
	}
	return nil
}

type size struct {
	what string
	n    int
	max  int
}

func checkSizes(sizes ...size) error {
	for _, s := range sizes {
		if s.n > s.max {
			return fleet.Errorf(fleet.TooLarge, "%s of %d: at most %d", s.what, s.n, s.max)
		}
	}
	return nil
}
