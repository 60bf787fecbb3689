package rpc

import (
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/fileset"
)

// Method describes an RPC method: its permitted callers and its limits.
type Method struct {
	Name  string
	Roles []fleet.Role // certificate roles that may call the method
	Quota Quota        // required if agents may call the method

	// MaxRequest and MaxResponse limit the frame body, in bytes. For a stream they limit the
	// request data after the head, and the whole response.
	MaxRequest, MaxResponse int

	// InFlightPerPeer limits one peer's concurrent calls of this method. Further calls fail with
	// Throttled.
	InFlightPerPeer int

	// Timeout limits the call from its first byte to its last, on both sides.
	Timeout time.Duration

	// Stream is true if raw bytes follow the request frame and make up the response.
	Stream bool
}

// An Op is a method with one request and one response.
type Op[Req, Resp any] struct{ Name string }

// A StreamOp is a method whose request is a head followed by bytes, and whose response is bytes.
type StreamOp[Head any] struct{ Name string }

// Methods lists every method that is declared below.
var Methods []Method

func unary[Req, Resp any](name string, roles []fleet.Role, quota Quota, maxRequest, maxResponse, inFlight int, timeout time.Duration) Op[Req, Resp] {
	Methods = append(Methods, Method{name, roles, quota, maxRequest, maxResponse, inFlight, timeout, false})
	return Op[Req, Resp]{name}
}

func streaming[Head any](name string, roles []fleet.Role, quota Quota, maxRequest, maxResponse, inFlight int, timeout time.Duration) StreamOp[Head] {
	Methods = append(Methods, Method{name, roles, quota, maxRequest, maxResponse, inFlight, timeout, true})
	return StreamOp[Head]{name}
}

// maxHead limits the head of a stream.
const maxHead = 1 << 10

// maxRelayed limits the size of a request that one quorum member relays for another.
const maxRelayed = 512 << 10

// MaxBlob is the largest blob that one call carries, except for an upgrade's binary.
const MaxBlob = 64 << 20

var (
	fromAgents = []fleet.Role{fleet.RoleAgent}
	fromQuorum = []fleet.Role{fleet.RoleQuorum}
	fromHosts  = []fleet.Role{fleet.RoleAgent, fleet.RoleQuorum}
)

// All methods between hosts. Each line has these columns, which Method describes:
//
//	name, caller roles, quota, request limit, response limit, concurrent calls per peer, timeout
//
// The limits are in bytes: 4<<10 is 4 KiB, and 4<<20 is 4 MiB.
var (
	// Called by a host on quorum members, with its agent identity.
	MethodHeartbeat     = unary[HeartbeatRequest, HeartbeatResponse]("Heartbeat", fromAgents, generalQuota, 4<<10, 4<<20, 2, 10*time.Second)
	MethodReport        = unary[ReportRequest, ReportResponse]("Report", fromAgents, resultQuota, 80<<10, 1<<10, 8, 30*time.Second)
	MethodPutBlob       = streaming[BlobHead]("PutBlob", fromAgents, resultQuota, MaxBlob, 0, 4, 10*time.Minute)
	MethodRecord        = unary[RecordRequest, RecordResponse]("Record", fromAgents, generalQuota, 256<<10, 1<<10, 64, 30*time.Second)
	MethodReportSession = unary[SessionReport, Empty]("ReportSession", fromAgents, transferQuota, 256<<10, 1<<10, 64, 30*time.Second)
	MethodReportGroups  = unary[GroupUseReport, Empty]("ReportGroups", fromAgents, generalQuota, 16<<10, 1<<10, 4, 10*time.Second)
	MethodRenew         = unary[Empty, RenewResponse]("Renew", fromAgents, commitQuota, 1<<10, 64<<10, 1, 30*time.Second)
	MethodChangeAddress = unary[ChangeAddressRequest, ChangeAddressResponse]("ChangeAddress", fromAgents, commitQuota, 2<<10, 1<<10, 1, 30*time.Second)
	MethodLeave         = unary[LeaveRequest, LeaveResponse]("Leave", fromAgents, commitQuota, 2<<10, 1<<10, 1, 30*time.Second)

	// Returns the parameters granted to a host, in plaintext.
	MethodGranted = unary[GrantedRequest, GrantedResponse]("Granted", fromAgents, generalQuota, 1<<10, 16<<20, 2, 15*time.Second)

	// Returns the key of a command's sealed input to a target that has not finished it.
	MethodInputKey = unary[InputKeyRequest, InputKeyResponse]("InputKey", fromAgents, generalQuota, 1<<10, 1<<10, 8, 15*time.Second)

	// A host fetches the associations assigned to it.
	MethodAssignments = unary[Empty, AssignmentsResponse]("Assignments", fromAgents, generalQuota, 1<<10, 1<<20+1<<10, 2, 5*time.Second)
	MethodJobs        = unary[JobsRequest, JobsResponse]("Jobs", fromAgents, generalQuota, 32<<10, MaxJobs+16<<10, 1, 2*time.Minute)
	MethodOwnRecord   = unary[Empty, OwnRecord]("OwnRecord", fromAgents, generalQuota, 1<<10, 128<<10, 2, 5*time.Second)
	MethodWithdrawn   = unary[WithdrawnRequest, WithdrawnResponse]("Withdrawn", fromAgents, generalQuota, 1<<10, 1<<10, 4, 5*time.Second)
	MethodOnceRuns    = unary[OnceRunsRequest, OnceRunsResponse]("OnceRuns", fromAgents, generalQuota, MaxOnceRuns, 2<<10, 4, 5*time.Second)

	// A host asks voters which other hosts the templates of a command list.
	MethodHostGroups = unary[HostGroupsRequest, HostGroupsResponse]("HostGroups", fromAgents, generalQuota, 1<<10, 256<<10, 4, 5*time.Second)

	// A host tells the leader who keeps it out of service, whenever that changes.
	MethodReportHolds = unary[HoldsReport, Empty]("ReportHolds", fromAgents, holdQuota, 16<<10, 1<<10, 2, 15*time.Second)

	// A host asks the leader before it drains or reboots, and the leader queries it until it is back.
	MethodDrainBegin = unary[DrainBeginRequest, DrainBeginResponse]("DrainBegin", fromAgents, permitQuota, 1<<10, 4<<10, 2, 15*time.Second)
	MethodGoBack     = unary[GoBackRequest, GoBackResponse]("GoBack", fromAgents, permitQuota, 1<<10, 4<<10, 2, 5*time.Second)
	MethodDrainState = unary[Empty, DrainStateResponse]("DrainState", fromQuorum, unmetered, 1<<10, 256<<10, 16, 5*time.Second)

	// Forwarded by a host for its local root user; authorized by the root key's signature.
	MethodAppoint = unary[AppointRequest, AppointResponse]("Appoint", fromAgents, commitQuota, 16<<10, 16<<10, 1, 30*time.Second)

	// Called by any host on any other.
	MethodListed       = unary[ListedRequest, ListedResponse]("Listed", fromAgents, generalQuota, 1<<10, 68<<10, 2, 5*time.Second)
	MethodFetchProgram = streaming[BlobHead]("FetchProgram", fromAgents, generalQuota, 0, fleet.MaxBinary, 1, 45*time.Minute)

	// A host that is being patched fetches packages from a peer. The peer checks with a voter that
	// the host is a target of the patch command.
	MethodFetchPackage = streaming[PackageHead]("FetchPackage", fromAgents, transferQuota, 0, MaxPackage, 2, time.Hour)
	MethodPatchTarget  = unary[PatchTargetRequest, PatchTargetResponse]("PatchTarget", fromAgents, transferQuota, 1<<10, 2<<10, 64, 10*time.Second)

	// Stored files. A store asks voters which to keep, a host fetches them from stores, and
	// voters and former stores ask a store what it has.
	MethodStoredSets  = unary[Empty, StoredSetsResponse]("StoredSets", fromAgents, generalQuota, 1<<10, 1<<20, 2, 5*time.Second)
	MethodFetchStored = streaming[BlobHead]("FetchStored", fromAgents, transferQuota, 0, fileset.MaxStoredFile, 8, 6*time.Hour)
	MethodStoreState  = unary[StoreStateRequest, StoreStateResponse]("StoreState", fromHosts, resultQuota, 64<<10, 16<<10, 8, 5*time.Second)

	// A host asks voters for a version of a software package.
	MethodPackage = unary[PackageRequest, PackageResponse]("Package", fromAgents, generalQuota, 1<<10, 128<<10, 4, 5*time.Second)

	// A host asks voters which package snapshot it uses.
	MethodSnapshot = unary[SnapshotRequest, SnapshotResponse]("Snapshot", fromAgents, generalQuota, 1<<10, 256<<10, 4, 5*time.Second)

	// A host asks voters which package versions fix some CVEs.
	MethodFixes = unary[FixesRequest, FixesResponse]("Fixes", fromAgents, searchQuota, 16<<10, 1<<20, 2, 15*time.Second)

	// A host asks voters which fixes its packages lack, according to the imported advisories.
	MethodMissingFixes = unary[MissingFixesRequest, FixesResponse]("MissingFixes", fromAgents, scanQuota, 512<<10, 1<<20, 2, 15*time.Second)

	// A host asks the leader for permission to install patches, and the leader queries the host
	// for the installation's status.
	MethodPatchBegin = unary[PatchBeginRequest, PatchBeginResponse]("PatchBegin", fromAgents, permitQuota, 512<<10, 4<<10, 2, 10*time.Second)
	MethodPatchState = unary[PatchStateRequest, PatchStateResponse]("PatchState", fromQuorum, unmetered, 1<<10, 16<<10, 16, 5*time.Second)

	// A host asks voters whether it may still repeat the scripts of an earlier patch command.
	MethodPatchScripts = unary[WithdrawnRequest, WithdrawnResponse]("PatchScripts", fromAgents, generalQuota, 1<<10, 1<<10, 4, 5*time.Second)

	// Relays an order signed by k voters, which the recipient verifies before forwarding it
	// (carry.go, node/command/relay). The stream lasts as long as the command; a command that
	// outlives the timeout continues without relays.
	MethodCarry = streaming[Empty]("Carry", fromHosts, resultQuota, 16<<20, 64<<20, 32, 24*time.Hour)

	// Exchanges trust.json between any two hosts; the root key's signature authenticates it.
	MethodTrust = unary[TrustRequest, TrustResponse]("Trust", fromHosts, resultQuota, 66<<10, 66<<10, 2, 5*time.Second)

	// A host asks a voter, or a voter any host, to connect to the caller's registered address.
	MethodDialBack = unary[Empty, DialBackResponse]("DialBack", fromHosts, resultQuota, 1<<10, 1<<10, 2, 10*time.Second)

	// Called by quorum members on any host.
	MethodDeliver       = unary[DeliverRequest, DeliverResponse]("Deliver", fromQuorum, unmetered, 512<<10, 80<<10, 16, 15*time.Second)
	MethodCancel        = unary[CancelRequest, DeliverResponse]("Cancel", fromQuorum, unmetered, 80<<10, 80<<10, 16, 15*time.Second)
	MethodRelease       = unary[ReleaseRequest, DeliverResponse]("Release", fromQuorum, unmetered, 80<<10, 80<<10, 16, 15*time.Second)
	MethodQueryCommand  = unary[QueryCommandRequest, DeliverResponse]("QueryCommand", fromQuorum, unmetered, 1<<10, 80<<10, 16, 15*time.Second)
	MethodGetBlob       = streaming[BlobHead]("GetBlob", fromQuorum, unmetered, 0, MaxBlob, 8, 10*time.Minute)
	MethodReadOutput    = unary[ReadOutputRequest, ReadOutputResponse]("ReadOutput", fromQuorum, unmetered, 1<<10, MaxPiece+4<<10, 16, 3*ReadWait)
	MethodInventory     = unary[InventoryRequest, InventoryResponse]("Inventory", fromQuorum, unmetered, 4<<10, MaxInventory+4<<10, 2, 90*time.Second)
	MethodReassign      = unary[Empty, Empty]("Reassign", fromQuorum, unmetered, 1<<10, 1<<10, 2, 3*time.Second)
	MethodRuns          = unary[RunsRequest, RunsResponse]("Runs", fromQuorum, unmetered, 1<<10, 256<<10, 8, 10*time.Second)
	MethodMeet          = unary[MeetRequest, Empty]("Meet", fromQuorum, unmetered, 1<<10, 1<<10, 64, 15*time.Second)
	MethodHeld          = unary[Empty, HeldResponse]("Held", fromQuorum, unmetered, 1<<10, 4<<20, 2, 5*time.Second)
	MethodNextRoot      = unary[Empty, fleet.RootKeyConfirmation]("NextRoot", fromQuorum, unmetered, 1<<10, 1<<10, 2, 5*time.Second)
	MethodCandidate     = unary[CandidateRequest, CandidateResponse]("Candidate", fromQuorum, unmetered, 1<<10, 4<<10, 2, 30*time.Second)
	MethodInstallQuorum = unary[InstallQuorumRequest, Empty]("InstallQuorum", fromQuorum, unmetered, 96<<10, 1<<10, 1, 60*time.Second)

	// Called by quorum members on each other.
	MethodForward       = unary[ForwardRequest, ForwardResponse]("Forward", fromQuorum, unmetered, fleet.MaxChangeRequest+8<<10, 1<<20, 100, 30*time.Second)
	MethodForwardReport = unary[ForwardReportRequest, ReportResponse]("ForwardReport", fromQuorum, unmetered, 80<<10, 1<<10, 100, 30*time.Second)
	MethodCoSign        = unary[CoSignRequest, CoSignResponse]("CoSign", fromQuorum, unmetered, 1<<10, 1<<10, 100, 10*time.Second)
	MethodDerive        = unary[DeriveRequest, DeriveResponse]("Derive", fromQuorum, unmetered, 512<<10, 1<<10, 4, 10*time.Second)
	MethodSecretKey     = unary[SecretKeyMessage, SecretKeyMessage]("SecretKey", fromQuorum, unmetered, 130<<10, 130<<10, 4, 10*time.Second)
	MethodReadIndex     = unary[Empty, ReadIndexResponse]("ReadIndex", fromQuorum, unmetered, 1<<10, 1<<10, 100, 10*time.Second)
	MethodPresence      = unary[Empty, PresenceResponse]("Presence", fromQuorum, unmetered, 1<<10, 32<<20, 4, 15*time.Second)
	MethodApplied       = unary[Empty, AppliedResponse]("Applied", fromQuorum, unmetered, 1<<10, 1<<10, 16, 10*time.Second)
	MethodVouch         = unary[VouchRequest, VouchResponse]("Vouch", fromQuorum, unmetered, 1<<10, 1<<10, 4, 10*time.Second)
	MethodStateHash     = unary[StateHashRequest, StateHashResponse]("StateHash", fromQuorum, unmetered, 1<<10, 1<<10, 2, 30*time.Second)
	MethodBackups       = unary[Empty, BackupsResponse]("Backups", fromQuorum, unmetered, 1<<10, 64<<10, 4, 10*time.Second)
	MethodWarnings      = unary[Empty, WarningsResponse]("Warnings", fromQuorum, unmetered, 1<<10, 1<<20, 32, 10*time.Second)
	MethodCopyBlob      = streaming[BlobHead]("CopyBlob", fromQuorum, unmetered, fleet.MaxBinary, 0, 32, 45*time.Minute)
	MethodCopyRecord    = unary[RecordRequest, Empty]("CopyRecord", fromQuorum, unmetered, 256<<10, 1<<10, 64, 15*time.Second)
	MethodReadRecord    = streaming[RecordHead]("ReadRecord", fromQuorum, unmetered, 0, 2<<30, 4, 10*time.Minute)
	MethodCopySession   = unary[SessionReport, Empty]("CopySession", fromQuorum, unmetered, 256<<10, 1<<10, 64, 15*time.Second)
	MethodListSessions  = unary[SessionsRequest, SessionsResponse]("ListSessions", fromQuorum, unmetered, 4<<10, 5<<20, 16, 15*time.Second)
	MethodCopyDetails   = unary[CopyDetailsRequest, Empty]("CopyDetails", fromQuorum, unmetered, MaxDetails+64<<10, 1<<10, 32, 30*time.Second)
	MethodGetDetails    = unary[MissingBlobs, CopyDetailsRequest]("GetDetails", fromQuorum, unmetered, 64<<10, MaxDetails+64<<10, 16, 2*time.Second)
	MethodMissingBlobs  = unary[MissingBlobs, MissingBlobs]("MissingBlobs", fromQuorum, unmetered, 64<<10, 64<<10, 2, 10*time.Second)
	MethodMakeHistory   = unary[MakeHistoryRequest, Empty]("MakeHistory", fromQuorum, unmetered, 1<<10, 1<<10, 2, 30*time.Second)
	MethodTakeOver      = unary[Empty, Empty]("TakeOver", fromQuorum, unmetered, 1<<10, 1<<10, 2, time.Minute)
	MethodInventories   = unary[InventoriesRequest, InventoriesResponse]("Inventories", fromQuorum, unmetered, 4<<10, MaxInventory+4<<10, 2, 90*time.Second)
	MethodNote          = unary[NoteRequest, Empty]("Note", fromQuorum, unmetered, 256<<10, 1<<10, 2, 15*time.Second)
	MethodAuditLines    = unary[AuditLinesRequest, AuditLinesResponse]("AuditLines", fromQuorum, unmetered, 1<<10, 30<<20, 2, time.Minute)
	MethodCheckAudit    = unary[CheckAuditRequest, CheckAuditResponse]("CheckAudit", fromQuorum, unmetered, 1<<10, 256<<10, 4, 10*time.Minute)
	MethodTestSink      = unary[TestSinkRequest, Empty]("TestSink", fromQuorum, unmetered, 1<<10, 1<<10, 8, 45*time.Second)
	MethodProviders     = unary[ProvidersRequest, SignatureResponse]("Providers", fromQuorum, unmetered, 1<<10, 1<<10, 32, 20*time.Second)
	MethodLogin         = unary[LoginRequest, SignatureResponse]("Login", fromQuorum, unmetered, 128<<10, 1<<10, 32, 20*time.Second)
	MethodExpiry        = unary[ExpiryRequest, SignatureResponse]("Expiry", fromQuorum, unmetered, 4<<10, 1<<10, 4, 20*time.Second)
	MethodRelay         = unary[RelayRequest, RelayResponse]("Relay", fromQuorum, unmetered, maxRelayed+1<<10, 96<<10, 100, 60*time.Second)
)

// byName indexes a method table. It panics on a duplicate name or a missing limit, which are
// programming errors.
func byName(methods []Method) map[string]Method {
	m := make(map[string]Method, len(methods))
	for _, row := range methods {
		if _, twice := m[row.Name]; twice {
			panic("rpc: method " + row.Name + " is declared twice")
		}
		missingSizes := !row.Stream && (row.MaxRequest <= 0 || row.MaxResponse <= 0)
		missingLimits := missingSizes || row.InFlightPerPeer <= 0 || row.Timeout <= 0
		if row.Name == "" || len(row.Roles) == 0 || missingLimits {
			panic("rpc: method " + row.Name + " has no role, limit or timeout")
		}
		if allowed(row, fleet.RoleAgent) && row.Quota == unmetered {
			panic("rpc: agents may call " + row.Name + ", but it has no quota")
		}
		m[row.Name] = row
	}
	return m
}
