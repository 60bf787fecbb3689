package rpc

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/hosttemplate"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
	"fleet/raftfsm/entry"
)

// samples holds one filled value of every body.
func samples() []any {
	sum := fleet.Sum([]byte("x"))
	row := PresenceRow{ID: nodeA, LastSeen: 1790000000000000000, Version: "1.2.3", Warnings: []string{"clock 3s behind"},
		Clones: []string{"10.0.0.1", "10.0.0.2"}, Program: sum, Reverse: true, Dial: 1, Keys: 3, Starts: 7, Associations: true}
	report := ReportRequest{Result: []byte("result"), Detail: []byte("detail")}
	const command = "01234567-89ab-cdef-0123-456789abcdef"
	holds := []fleet.Hold{{Kind: fleet.HoldByPerson, Owner: "ada", Since: 1, Reason: "new disk", Failed: true}}
	return []any{
		&Empty{},
		&HeartbeatRequest{Nonce: [16]byte{1}, Version: "1.2.3", TrustVersion: 4, ViewIndex: 99, Boot: "b1",
			Warnings: []string{"disk 95 % full"}, TrustEpoch: 2, Quorum: true, Program: sum, Keys: 3, Inventory: &sum},
		&InventoryRequest{Collect: true, Contents: []fleet.Digest{sum}},
		&InventoriesRequest{Boot: "b1", After: 7, Contents: []fleet.Digest{sum}, Before: 20_000, Offset: 9, Newest: true},
		&InventoriesResponse{Boot: "b1", Last: 8, Lists: [][]byte{[]byte("list")}, Contents: [][]byte{[]byte("packed")}, Copy: 19_999, Size: 10, Piece: []byte("x")},
		&InventoryResponse{Signed: []byte("list"), Contents: [][]byte{[]byte("packed")}},
		&HeartbeatResponse{Nonce: [16]byte{1}, Time: 1790000000000000000, Trust: []byte("{}"), ViewIndex: 100,
			Leader: nodeB, NodeRecord: []byte{1}, Clones: []string{"10.0.0.1", "10.0.0.2"}, Outside: true, Starts: 7, Ahead: 3600000000000, Dial: 2, Version: "1.2.3", Keys: &GossipKeys{Version: 3, Keys: [][]byte{bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)}}, View: []ViewRow{
				{ID: nodeA, Name: "web1", Labels: map[string]string{"role": "web", "dc": "a"}, Address: "10.0.0.1:7790"},
				{ID: nodeB, Removed: true}}},
		&report,
		&ReportResponse{Index: 7},
		&ForwardReportRequest{Node: nodeA, Report: report},
		&BlobHead{Digest: sum, Size: 10},
		&BlobHead{Digest: sum, Size: 10, Spare: true},
		&CopyDetailsRequest{Details: [][]byte{[]byte("detail"), []byte("another")}},
		&MissingBlobs{Digests: []fleet.Digest{sum}},
		&SecretKeyMessage{Key: []byte("secret key")},
		&GrantedRequest{Held: sum},
		&GrantedResponse{Digest: sum, Grants: []GrantedPath{{Path: "/app", Users: []string{"app"}}}, Parameters: []GrantedParameter{
			{Name: "/app/url", Default: 2, Versions: []GrantedVersion{{N: 2, Value: []byte("x"), Attributes: map[string]string{"Type": "StringList"},
				Labels: []string{"prod"}, Operator: "ada", Stamp: 1790000000000000000, Content: sum}}}}},
		&MakeHistoryRequest{Command: command, Digest: sum},
		&RenewResponse{Certificate: []byte("leaf"), Issuer: []byte("issuer"), NodeRecord: []byte("record")},
		&ChangeAddressRequest{Change: []byte("change")},
		&ChangeAddressResponse{NodeRecord: []byte("record")},
		&LeaveRequest{Farewell: []byte("farewell")},
		&LeaveResponse{At: 1795300000000000000},
		&AppointRequest{Request: []byte("{}"), Proof: []byte("proof")},
		&AppointResponse{Result: []byte("{}")},
		&ListedRequest{Epoch: 2, Version: 4},
		&ListedResponse{Listed: true, Trust: []byte("{}")},
		&TrustRequest{Trust: []byte("{}")},
		&TrustResponse{Trust: []byte("{}")},
		&RecordRequest{Command: command, N: 3, Sealed: []byte("sealed")},
		&RecordResponse{Left: time.Minute, Kill: true, Login: true, Personal: &fleet.AccountGrant{
			Account: fleet.PersonalAccount{Owner: "0a", Name: "kim", UID: 2010000001}, Groups: []string{"sudo"},
		}},
		&RecordHead{Command: command},
		&RecordRequest{Command: command, Held: &heldSudo},
		&RecordResponse{Signer: &heldSudo.Signer},
		&GroupUseReport{Uses: []GroupUse{
			{Session: command, Signer: heldSudo.Signer, Jobs: true, From: heldSudo, Ended: true, Ago: time.Minute},
		}},
		&SessionReport{
			Summary:  fleet.SessionSummary{CommandId: command},
			Commands: []SessionCommand{{Number: 2, Line: "uptime", After: time.Second}}, OmittedCommands: 1,
		},
		&MeetRequest{At: nodeA, Token: [16]byte{1, 15: 16}},
		&MeetRequest{At: nodeA, Source: "192.0.2.7:50000"},
		&SessionReport{Binding: [32]byte{1}, Signature: []byte("signature"), N: 3, Sealed: []byte("sealed"), Summary: fleet.SessionSummary{
			CommandId: command, InstanceId: nodeA, Name: "web1", User: "deploy", Operator: "kim", Reason: "outage", Began: 1795300000.5, Emergency: true,
			Source: "192.0.2.7:50000", Recorded: "yes", Ending: "closed", ExitCode: new(143), Signal: "TERM", Seconds: 1.5, Events: "shell\n",
		}},
		&SessionsRequest{Query: fleet.ListSessionSummariesRequest{Prefix: "6d5f", Host: "web1", User: "deploy", Operator: "kim", Since: 1, Until: 2, MaxResults: 3, NextToken: "next"}},
		&SessionsResponse{Sessions: []fleet.SessionSummary{{CommandId: command, ExitCode: new(0)}}},
		&DeliverRequest{Ticket: []byte("ticket"), Index: 3, Path: [][32]byte{sum}, Document: []byte("{}"),
			DocumentName: "AWS-RunShellScript", Parameters: []byte{0x80}, Trust: []byte("{}"), Operator: "ann"},
		&CancelRequest{Cancel: []byte("cancel"), Index: 3, Path: [][32]byte{sum}, Trust: []byte("{}")},
		&ReleaseRequest{Release: []byte("release"), Trust: []byte("{}")},
		&CarryOrder{Operator: "ann", Ticket: []byte("ticket"), Document: []byte("{}"), DocumentName: "AWS-RunShellScript", Parameters: []byte{0x80},
			Items: []CarryItem{{Node: nodeA, Index: 3, Path: [][32]byte{sum}, Below: 1}, {Node: nodeB, Index: 4, Path: [][32]byte{sum}}}},
		&CarryDown{Ack: []byte("ack")},
		&CarryDown{Cancel: []byte("cancel")},
		&CarryDown{Release: []byte("release")},
		&CarryUp{Accepted: 2},
		&CarryUp{Heard: 2, Said: []CarrySaid{{Index: 3, State: DeliverDone, Result: []byte("result"), Detail: []byte("detail")},
			{Index: 4, State: DeliverAccepted, Receipt: []byte("receipt")}, {Index: 5, State: CarryUnreached, Reason: "no answer"}}},
		&DeliverResponse{State: DeliverDone, Result: []byte("result"), Detail: []byte("detail"), Reason: "done"},
		&QueryCommandRequest{Command: command, Attempt: 1},
		&ReadOutputRequest{Command: command, Attempt: 1, From: OutputPlace{Step: 1, Stdout: 70, Stderr: 2}, Limit: 4096, Newest: true},
		&ReadOutputResponse{Next: OutputPlace{Step: 1, Stdout: 75, Stderr: 3}, Stdout: []byte("more\n"), Stderr: []byte("!"), Started: 1795300000000000000, Over: true},
		&CandidateRequest{NewIssuer: true},
		&CandidateResponse{Candidate: []byte("candidate"), Level: 2, System: "windows"},
		&InstallQuorumRequest{QuorumCert: []byte("q"), IssuerCert: []byte("i"), Trust: []byte("t")},
		&ForwardRequest{Operation: "SendCommand", Body: []byte("{}"), Proof: []byte("proof"), Operator: "root"},
		&ForwardResponse{Body: []byte("{}")},
		&CoSignRequest{Command: command, Attempt: 1, Mint: 2, Index: 100},
		&CoSignResponse{Signature: bytes.Repeat([]byte{1}, 72)},
		&DeriveRequest{Execution: command, Time: 1795300000000000000, Stamp: 1795300001000000000, Index: 100, Offline: []fleet.NodeID{nodeA}, Doubtful: []uint32{1<<16 | 2}},
		&DeriveRequest{Window: "nightly", Obstacle: "no quorum"},
		&DeriveResponse{Signature: bytes.Repeat([]byte{1}, 64)},
		&ReadIndexResponse{Index: 100},
		&RelayRequest{Node: nodeA, Method: MethodDeliver.Name, Body: []byte{0x80}},
		&RelayResponse{Found: true, Body: []byte{0x80}},
		&RelayResponse{Found: true, Error: &errorBody{Kind: uint8(fleet.NotFound), Message: "not here"}},
		&AppliedResponse{Index: 100, Time: 1795300000000000000, Level: 2, Expires: 1829860000000000000},
		&StateHashRequest{Index: 70000},
		&StateHashResponse{Hash: fleet.Sum([]byte("state"))},
		&WarningsResponse{Rows: []WarningRow{{Code: "RelayFailed", Message: "message", Remedy: "remedy", Subject: "web1"}}},
		&BackupsResponse{Rows: []BackupRow{{Schedule: "nightly", Last: 1795300000, File: "nightly.backup", Size: 9000, Problem: "no directory", Remedy: "make it"}}},
		&VouchRequest{Term: 3, Index: 70000, Vote: 3},
		&VouchResponse{Missing: "it was in term 3, and its store is in term 2"},
		&PresenceResponse{Rows: []PresenceRow{row}},
		&HeartbeatRequest{Assignments: &sum, Unpacks: true},
		&HeartbeatResponse{Assignments: &sum, PackedView: []byte("packed")},
		&DeriveRequest{Association: "web"},
		&DeriveRequest{Event: &EventKey{Runbook: "heal", Line: 1025, Index: 2}},
		&DeriveRequest{Parent: command},
		&DeriveResponse{Effect: bytes.Repeat([]byte{2}, 64)},
		&AssignmentsResponse{List: []byte("list"), Applied: 100},
		&JobsRequest{Digests: []fleet.Digest{sum}},
		&JobsResponse{Jobs: [][]byte{[]byte("job")}},
		&OnceRunsRequest{Receipts: [][]byte{[]byte("receipt")}, Drop: []string{"db"}, Name: "web", Revision: "revision"},
		&OnceRunsResponse{Receipt: []byte("receipt")},
		&WithdrawnRequest{Command: "command"},
		&WithdrawnResponse{Reason: "the association was paused"},
		&OwnRecord{Epoch: 2, Index: 7, Name: "web1", Labels: map[string]string{"role": "web"}},
		&HeartbeatRequest{Level: 6},
		&HeartbeatResponse{NextRoot: &fleet.RootKeyConfirmation{Key: "key", Due: 1795300000, Approval: []byte("approval")}},
		&RenewResponse{Root: []byte("root")},
		&GrantedRequest{Since: 1},
		&GrantedResponse{Paused: true, ChangedGrants: []fleet.Digest{sum}},
		&HeldResponse{Associations: []HeldVersion{{Name: "web", Version: 2, Revision: "revision", Settled: true}}, Parameters: []HeldVersion{{Name: "/app", Version: 3, Stamp: 4}}},
		&RunsRequest{Name: "web", History: true},
		&RunsResponse{Next: 1795300060000000000, Began: 1795200000, Runs: []fleet.AssociationRun{{CommandId: command, Rollout: true, Version: 2, Started: 1795300000, Ended: 1795300001,
			Status: "Corrected", Reason: "reason", Changes: []string{"service nginx: start"}, Output: "output"}}},
		&ForwardRequest{Source: "192.0.2.7:50000"},
		&NoteRequest{Notes: []entry.Note{{At: 1795300000000000000, Activity: fleet.Activity{Kind: fleet.AuditDenial, Action: "SendCommand", Operator: "kim"}}}},
		&AuditLinesRequest{Segment: 3},
		&AuditLinesResponse{Lines: []byte("{}\n"), Start: 1025},
		&CheckAuditRequest{Head: 9, Export: fleet.AuditRange{First: 1, Last: 9}, Gaps: []fleet.AuditRange{{First: 2, Last: 3}}},
		&CheckAuditResponse{First: 1, Hash: sum, Problems: []fleet.AuditProblem{{File: "000000000001.jsonl", Line: 2, Message: "edited", Repairable: true}}, More: 2, Signature: []byte("signature")},
		&TestSinkRequest{Name: "ops", ID: command},
		&ProvidersRequest{Challenge: []byte("challenge"), Discover: "corp"},
		&LoginRequest{Provider: "corp", Key: fleet.PublicKey{1}, Seconds: 3600, Stamp: 1, IDToken: "id", AccessToken: "access"},
		&ExpiryRequest{Name: "/db/token", Stamp: 1},
		&SignatureResponse{Signature: []byte("signature")},
		&DialBackResponse{TCP: true, UDP: true},
		&PackageHead{Ticket: []byte("ticket"), Package: "openssl.amd64 3.0.17-1", Digest: fleet.Digest{1}},
		&PatchTargetRequest{Command: "command", Node: "mi-0123456789abcdef0"},
		&PatchTargetResponse{Index: 1, Path: [][32]byte{{1}}},
		&PatchStateRequest{Command: command},
		&PatchStateResponse{Drained: true, Trouble: "trouble", Stalled: "Setting up a", Waiting: "waiting", ServiceDown: true},
		&PatchBeginRequest{Command: command, Packages: []string{"a.all 1"}, Drains: true, Waited: 1},
		&PatchBeginResponse{Wait: "wait", Stop: "stop", Watch: 60},
		&AppliedResponse{Rebooting: true},
		&DeriveRequest{Window: "prod", Unlike: []string{"patch offline"}},
		&errorBody{Kind: uint8(fleet.Invalid), Code: "InvalidInstanceId", Message: "no such node", Hint: "fleet node ls", After: 1500},
		&errorBody{Kind: uint8(fleet.Denied), Cause: string(fleet.SessionKilled)},
		&ForwardRequest{Claimed: "192.0.2.8"},
		&SessionsRequest{Query: fleet.ListSessionSummariesRequest{Operator: "kim", OrPerson: true}},
		&SessionsResponse{Sessions: []fleet.SessionSummary{{CommandId: command, Person: "kim", ClaimedAddress: "192.0.2.8"}}},
		&StoredSetsResponse{Epoch: 2, Sets: []StoredSet{{Type: "Snapshot", Name: "dec", Manifest: sum, Stores: []fleet.NodeID{nodeA}, Former: []fleet.NodeID{nodeB}}}},
		&StoreStateRequest{Manifests: []fleet.Digest{sum}},
		&StoreStateResponse{Missing: []int{2, fleet.UnknownFiles}, Spare: 1 << 40, Problem: "disk full"},
		&SnapshotRequest{Command: command, Name: "prod"},
		&SnapshotResponse{Problem: "no snapshot", Content: []byte("{}"), Sets: []StoredSet{{Name: "dec", Manifest: sum}}},
		&FixesRequest{Release: "debian-12", Patterns: []string{"CVE-2024-*"}},
		&MissingFixesRequest{Release: "debian-12", Installed: []SourceVersion{{Source: "openssh", Version: "1:9.2p1-2"}}},
		&FixesResponse{Imported: true, Problem: "no data", Fixes: []Fix{{ID: "CVE-2024-6387", Source: "openssh", Fixed: "1:9.2p1-2+deb12u3"}}},
		&PackageRequest{Name: "my-agent", Version: "1.0", Scheduled: true},
		&PackageResponse{Problem: "no package", Content: []byte("{}")},
		&HeartbeatResponse{Level: 6},
		&HeartbeatRequest{Regular: true},
		&HeartbeatResponse{Quiet: 90, Excused: true},
		&PresenceResponse{Groups: []PresenceGroup{{Row: PresenceRow{Version: "1.2.3"}, IDs: []string{string(nodeA)}, LastSeen: []int64{1790000000000000000}}}},
		&VouchResponse{Nonvoter: true},
		&DrainBeginRequest{Association: "app"},
		&DrainBeginResponse{Wait: "wait", Broken: true},
		&GoBackRequest{Association: "app", Holding: true, Done: true},
		&GoBackResponse{Wait: "wait", PauseSeconds: 5},
		&DrainStateResponse{Changing: true, Failures: []DrainFailure{{Association: "app", Reason: "reason", Drained: true}}},
		&DrainBeginRequest{Command: command, Reboot: true, Held: true},
		&DrainStateResponse{Holds: holds},
		&PatchStateResponse{Holds: holds},
		&HoldsReport{Holds: holds},
		&HeartbeatRequest{Boot: "b1", Rebooted: true},
		&HostGroupsRequest{Command: command},
		&HostGroupsResponse{Groups: []hosttemplate.Group{
			{Selector: hosttemplate.Selector{"role=app"}, Members: []hosttemplate.Member{{Name: "app1", Address: "192.0.2.7"}}},
		}},
		&SessionsResponse{Sessions: []fleet.SessionSummary{{
			CommandId: command,
			Personal:  true,
			Approval:  fleet.CommandApproval{ExecutionId: "request", Role: "web-sudo", ApprovedBy: "ann", Reason: "reason"},
		}}},
		&DeriveRequest{Execution: command, Repeat: true},
		&HeartbeatRequest{Capabilities: 0b111},
		&SessionsResponse{Sessions: []fleet.SessionSummary{{CommandId: command, Chunks: 3}}},
		&InputKeyRequest{Command: command},
		&InputKeyResponse{Key: []byte("key")},
	}
}

// TestEveryFieldHasASample checks that the samples, and so the golden file, cover every
// msgpack field in this package.
func TestEveryFieldHasASample(t *testing.T) {
	seen := map[string]bool{}
	var walk func(v reflect.Value)
	walk = func(v reflect.Value) {
		switch v.Kind() {
		case reflect.Pointer:
			walk(v.Elem())
		case reflect.Slice:
			for i := range v.Len() {
				walk(v.Index(i))
			}
		case reflect.Struct:
			for i := range v.NumField() {
				if !v.Field(i).IsZero() {
					seen[v.Type().Name()+"."+v.Type().Field(i).Name] = true
					walk(v.Field(i))
				}
			}
		}
	}
	for _, v := range samples() {
		walk(reflect.ValueOf(v))
	}
	files, err := filepath.Glob("*.go")
	testcheck.NoError(t, err)
	fields := 0
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, 0)
		testcheck.NoError(t, err)
		ast.Inspect(file, func(n ast.Node) bool {
			spec, ok := n.(*ast.TypeSpec)
			if !ok {
				return true
			}
			if s, ok := spec.Type.(*ast.StructType); ok {
				for _, f := range s.Fields.List {
					if f.Tag == nil || !strings.Contains(f.Tag.Value, "msgpack") || strings.Contains(f.Tag.Value, `msgpack:"-"`) {
						continue
					}
					for _, id := range f.Names {
						fields++
						if !seen[spec.Name.Name+"."+id.Name] {
							t.Errorf("%s.%s is in no sample: fill it in samples(), then go test ./node/peer/rpc -update and scripts/upgrade/corpus.sh unreleased", spec.Name, id)
						}
					}
				}
			}
			return false
		})
	}
	if fields < 100 {
		t.Errorf("%d fields found in %d files: are messages somewhere else?", fields, len(files))
	}
}

// TestGolden pins the encoding of every message, because hosts of different releases must
// interoperate.
func TestGolden(t *testing.T) {
	var got strings.Builder
	for _, v := range samples() {
		frame, err := encodeFrame(v)
		testcheck.NoError(t, err)
		fmt.Fprintf(&got, "%s %s\n", reflect.TypeOf(v).Elem().Name(), hex.EncodeToString(frame))

		body, err := readFrame(iotest.OneByteReader(bytes.NewReader(frame)), len(frame))
		if err != nil {
			t.Fatalf("%T: %v", v, err)
		}
		back := reflect.New(reflect.TypeOf(v).Elem()).Interface()
		if err := decodeBody(body, back); err != nil {
			t.Errorf("%T: %v", v, err)
		} else if !reflect.DeepEqual(v, back) {
			t.Errorf("%T came back as %+v, want %+v", v, back, v)
		}
	}
	const file = "testdata/frames.golden"
	if *testcheck.Update {
		testcheck.NoError(t, os.MkdirAll("testdata", 0o755))
		testcheck.NoError(t, os.WriteFile(file, []byte(got.String()), 0o644))
	}
	want, err := os.ReadFile(file)
	testcheck.NoError(t, err)
	if got.String() != string(want) {
		t.Errorf("frames changed; the only compatible change is a new field with a new name. Got:\n%s\nwant:\n%s", got.String(), want)
	}
}

func TestValidate(t *testing.T) {
	long := strings.Repeat("x", 1000)
	for _, test := range []struct {
		name string
		v    any
	}{
		{"too many warnings", &HeartbeatRequest{Warnings: make([]string, MaxWarnings+1)}},
		{"warning too long", &HeartbeatRequest{Warnings: []string{long}}},
		{"warning with a terminal code", &HeartbeatRequest{Warnings: []string{"\x1b[2J"}}},
		{"version too long", &HeartbeatRequest{Version: long}},
		{"boot with a line end", &HeartbeatRequest{Boot: "a\nb"}},
		{"view row without an ID", &HeartbeatResponse{View: []ViewRow{{Name: "web1"}}}},
		{"view row with a bad name", &HeartbeatResponse{View: []ViewRow{{ID: nodeA, Name: "web 1"}}}},
		{"view row with a bad label", &HeartbeatResponse{View: []ViewRow{{ID: nodeA, Name: "web1", Labels: map[string]string{"a,b": "c"}}}}},
		{"gossip key that is short", &HeartbeatResponse{Keys: &GossipKeys{Version: 2, Keys: [][]byte{make([]byte, 31)}}}},
		{"no gossip key", &HeartbeatResponse{Keys: &GossipKeys{Version: 2}}},
		{"three gossip keys", &HeartbeatResponse{Keys: &GossipKeys{Version: 2, Keys: make([][]byte, 3)}}},
		{"gossip keys of no version", &HeartbeatResponse{Keys: &GossipKeys{Keys: [][]byte{make([]byte, 32)}}}},
		{"leader that is no ID", &HeartbeatResponse{Leader: "../etc"}},
		{"detail too large", &ReportRequest{Detail: make([]byte, 64<<10+1)}},
		{"acknowledged without an index", &ReportResponse{}},
		{"forwarded for nobody", &ForwardReportRequest{}},
		{"path of a tree deeper than 2^32 leaves", &DeliverRequest{Path: make([][32]byte, 33)}},
		{"unknown state", &DeliverResponse{State: 7}},
		{"release over its limit", &ReleaseRequest{Release: make([]byte, 5<<10)}},
		{"command that is no UUID", &CoSignRequest{Command: "x"}},
		{"derivation of nothing", &DeriveRequest{}},
		{"derivation of two subjects", &DeriveRequest{Execution: "a", Window: "b"}},
		{"derivation of an execution and an event", &DeriveRequest{Execution: "a", Event: &EventKey{Runbook: "b"}}},
		{"obstacle too long", &DeriveRequest{Window: "b", Obstacle: long}},
		{"query of no command", &QueryCommandRequest{}},
		{"short signature", &CoSignResponse{Signature: make([]byte, 71)}},
		{"operator with a slash", &ForwardRequest{Operator: "a/b"}},
		{"condition from a follower", &NoteRequest{Notes: []entry.Note{{Condition: "host/a"}}}},
		{"presence of no node", &PresenceResponse{Rows: []PresenceRow{{}}}},
		{"presence without a time", &PresenceResponse{Groups: []PresenceGroup{{IDs: []string{string(nodeA)}}}}},
	} {
		t.Run(test.name, func(t *testing.T) {
			body := wire.MustMarshal(test.v)
			if err := decodeBody(body, reflect.New(reflect.TypeOf(test.v).Elem()).Interface()); err == nil {
				t.Errorf("%+v was accepted", test.v)
			}
		})
	}
	r := &DeliverResponse{State: DeliverRefused, Reason: "a\x1b[2Jb" + long}
	if err := r.Validate(); err != nil || strings.Contains(r.Reason, "\x1b") || len(r.Reason) > MaxWarningText {
		t.Errorf("reason became %q, %v", r.Reason, err)
	}
	if err := (&CopyDetailsRequest{Details: [][]byte{make([]byte, 64<<10+1)}}).Validate(); fleet.KindOf(err) != fleet.TooLarge {
		t.Errorf("details over the limit: %v", err)
	}
	if err := (&MissingBlobs{Digests: make([]fleet.Digest, MaxAskedBlobs+1)}).Validate(); fleet.KindOf(err) != fleet.TooLarge {
		t.Errorf("too many blobs: %v", err)
	}
	if _, err := ParseBlobHead(wire.MustMarshal(BlobHead{})); err == nil {
		t.Error("head without a digest was accepted")
	}
	if _, err := ParseBlobHead(wire.MustMarshal(BlobHead{Digest: fleet.Sum(nil), Size: fleet.MaxBinary + 1})); err == nil {
		t.Error("head of a blob over the limit was accepted")
	}
}

func TestReadFrame(t *testing.T) {
	good := frameBytes([]byte{0x80})
	for _, test := range []struct {
		name string
		in   []byte
		want fleet.Kind
	}{
		{"empty", nil, fleet.Invalid},
		{"half a header", good[:3], fleet.Invalid},
		{"other version", append([]byte{2}, good[1:]...), fleet.Invalid},
		{"over the limit", []byte{1, 0, 0, 1, 0}, fleet.TooLarge},
		{"4 GiB", []byte{1, 0xff, 0xff, 0xff, 0xff}, fleet.TooLarge},
		{"cut", []byte{1, 0, 0, 0, 9, 0x80}, fleet.Invalid},
		{"not msgpack", frameBytes([]byte{0xc1}), fleet.Invalid},
		{"array of 2^32 in five bytes", frameBytes([]byte{0xdd, 0xff, 0xff, 0xff, 0xff}), fleet.Invalid},
		{"key twice", frameBytes([]byte{0x82, 0xa1, 'a', 1, 0xa1, 'a', 2}), fleet.Invalid},
	} {
		if _, err := readFrame(bytes.NewReader(test.in), 100); fleet.KindOf(err) != test.want || err == nil {
			t.Errorf("%s: %v, want kind %v", test.name, err, test.want)
		}
	}
	if _, err := readFrame(bytes.NewReader(good), 100); err != nil {
		t.Errorf("good frame: %v", err)
	}
}

// TestRawRequests sends malformed requests that Client never produces.
func TestRawRequests(t *testing.T) {
	n := &lan{}
	s := NewServer(quiet(), Methods, peerOf)
	MethodApplied.Handle(s, func(context.Context, identity.Peer, *Empty) (*AppliedResponse, error) { return &AppliedResponse{}, nil })
	MethodCoSign.Handle(s, func(context.Context, identity.Peer, *CoSignRequest) (*CoSignResponse, error) { panic("handler") })
	serve(t, s, n.listen(atB))
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	transport := &http.Transport{Protocols: &protocols, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return n.dialAs(voter)(ctx, nodeB, fleet.RoleQuorum)
	}}
	defer transport.CloseIdleConnections()
	cosign := frameBytes(wire.MustMarshal(CoSignRequest{Command: noCommand}))
	for _, test := range []struct {
		name, method, path string
		body               []byte
		want               fleet.Kind
	}{
		{"GET", "GET", "/fleet/Applied", nil, fleet.NotFound},
		{"PUT", "PUT", "/fleet/Applied", frameBytes([]byte{0x80}), fleet.NotFound},
		{"other prefix", "POST", "/Applied", frameBytes([]byte{0x80}), fleet.NotFound},
		{"dots", "POST", "/fleet/x/../Applied", frameBytes([]byte{0x80}), fleet.NotFound},
		{"no body", "POST", "/fleet/Applied", nil, fleet.Invalid},
		{"two frames", "POST", "/fleet/Applied", append(frameBytes([]byte{0x80}), frameBytes([]byte{0x80})...), fleet.TooLarge},
		{"not a map", "POST", "/fleet/CoSign", frameBytes([]byte{0x01}), fleet.Invalid},
		{"handler panics", "POST", "/fleet/CoSign", cosign, fleet.Other},
		{"declared larger than allowed", "POST", "/fleet/Applied", []byte{1, 0, 0xff, 0, 0}, fleet.TooLarge},
	} {
		t.Run(test.name, func(t *testing.T) {
			req, err := http.NewRequestWithContext(t.Context(), test.method, "http://b", bytes.NewReader(test.body))
			testcheck.NoError(t, err)
			req.URL.Path = test.path
			resp, err := transport.RoundTrip(req)
			testcheck.NoError(t, err)
			defer resp.Body.Close()
			if err := readError(resp.StatusCode, resp.Body); resp.StatusCode != statusError || fleet.KindOf(err) != test.want {
				t.Errorf("status %d, %v: want kind %v", resp.StatusCode, err, test.want)
			}
		})
	}
}

// TestOtherProtocols checks that unauthenticated and non-HTTP/2 connections are closed without
// a response.
func TestOtherProtocols(t *testing.T) {
	n := &lan{}
	l := n.listen(atB)
	serve(t, NewServer(quiet(), Methods, peerOf), l)
	ours, theirs := net.Pipe()
	l.Offer(context.Background(), theirs) // not a knownConn
	if got, err := io.ReadAll(ours); err != nil || len(got) != 0 {
		t.Errorf("without a peer: got %q, %v; want EOF", got, err)
	}
	conn, err := n.dialAs(voter)(t.Context(), nodeB, fleet.RoleQuorum)
	testcheck.NoError(t, err)
	go func() {
		_, _ = conn.Write([]byte("POST /fleet/Applied HTTP/1.1\r\nHost: b\r\nContent-Length: 6\r\n\r\n\x01\x00\x00\x00\x01\x80"))
	}()
	if got, err := io.ReadAll(conn); err != nil || len(got) != 0 {
		t.Errorf("HTTP/1.1: got %q, %v; want EOF", got, err)
	}
}

// TestOverTLS calls through real TLS on loopback, as node/transport's
// connections are.
func TestOverTLS(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, 32))
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"b"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	testcheck.NoError(t, err)
	cert, err := x509.ParseCertificate(der)
	testcheck.NoError(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(cert)
	l, err := tls.Listen("tcp", "127.0.0.1:0", &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
		NextProtos:   []string{"h2"}, MinVersion: tls.VersionTLS13,
	})
	testcheck.NoError(t, err)
	s := NewServer(quiet(), Methods, func(c net.Conn) (identity.Peer, bool) { _, ok := c.(*tls.Conn); return voter, ok })
	blob := bytes.Repeat([]byte("0123456789abcdef"), 1<<18) // 4 MiB
	MethodGetBlob.Handle(s, func(_ context.Context, _ identity.Peer, head []byte, _ io.Reader, w io.Writer) error {
		if h, err := ParseBlobHead(head); err != nil || h.Digest != fleet.Sum(blob) {
			return fleet.Errorf(fleet.NotFound, "no such blob")
		}
		_, err := io.Copy(w, bytes.NewReader(blob))
		return err
	})
	serve(t, s, l)
	c := closing(t, NewClient(func(ctx context.Context, _ fleet.NodeID, _ fleet.Role) (net.Conn, error) {
		d := tls.Dialer{Config: &tls.Config{RootCAs: roots, ServerName: "b", NextProtos: []string{"h2"}}}
		return d.DialContext(ctx, "tcp", l.Addr().String())
	}))
	for range 2 {
		r, err := MethodGetBlob.Call(t.Context(), c, atB, BlobHead{Digest: fleet.Sum(blob)}, nil)
		testcheck.NoError(t, err)
		got, err := io.ReadAll(r)
		if err != nil || !bytes.Equal(got, blob) {
			t.Errorf("got %d bytes, %v; want the blob of %d", len(got), err, len(blob))
		}
		r.Close()
	}
	_, err = MethodGetBlob.Call(t.Context(), c, atB, BlobHead{Digest: fleet.Sum(nil)}, nil)
	if fleet.KindOf(err) != fleet.NotFound {
		t.Errorf("unknown blob: %v, want not found", err)
	}
}

// FuzzFrame checks that no request or response frame causes a panic or exceeds a limit, and
// that accepted frames round-trip.
func FuzzFrame(f *testing.F) {
	for i, v := range samples() {
		frame, err := encodeFrame(v)
		testcheck.NoError(f, err)
		f.Add(uint8(i), frame)
	}
	f.Add(uint8(1), []byte{1, 0, 0, 0, 5, 0xdd, 0xff, 0xff, 0xff, 0xff})
	types := samples()
	f.Fuzz(func(t *testing.T, which uint8, frame []byte) {
		const limit = 1 << 16
		body, err := readFrame(bytes.NewReader(frame), limit)
		if err != nil {
			return
		}
		if len(body) > limit || int(binary.BigEndian.Uint32(frame[1:])) != len(body) {
			t.Fatalf("body of %d bytes from a frame that declares %d", len(body), binary.BigEndian.Uint32(frame[1:]))
		}
		kind := reflect.TypeOf(types[int(which)%len(types)]).Elem()
		v := reflect.New(kind).Interface()
		if decodeBody(body, v) != nil {
			return
		}
		if e, ok := v.(*errorBody); ok {
			if text := e.toError().Error(); len(text) > maxErrorText+10 {
				t.Fatalf("error text of %d bytes", len(text))
			}
		}
		again, err := encodeFrame(v)
		testcheck.NoError(t, err)
		back := reflect.New(kind).Interface()
		if err := decodeBody(again[frameHeader:], back); err != nil {
			t.Fatalf("%+v does not decode again: %v", v, err)
		}
		third, err := encodeFrame(back)
		if err != nil || !bytes.Equal(again, third) {
			t.Fatalf("%+v encodes in two ways: %x and %x (%v)", v, again, third, err)
		}
	})
}

// heldSudo is a part of several samples.
var heldSudo = HeldAccess{
	Signer: Signer{Name: "kim", Key: fleet.KeyID{1, 7: 8}},
	Grant:  fleet.AccountGrant{Account: fleet.PersonalAccount{Owner: "0a", Name: "kim", UID: 2010000001}, Groups: []string{"sudo"}},
}
