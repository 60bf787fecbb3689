package entry

import (
	"bufio"
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
	"fleet/node/lib/wire"
)

const (
	testStamp   = int64(1767225600_000000000) // 2026-01-01
	testID      = "6f1d2c3b-4a59-4687-9768-56a4b3c2d1e0"
	testCommand = fleet.CommandID(testID)
)

func authority(id string) Authority {
	return Authority{Stamp: testStamp, ID: id, Random: []byte{1, 2}, Request: []byte(`{"A":"b"}`), Proof: []byte("proof")}
}

// samples has one valid body of each kind, with every field set.
func samples() []Body {
	return []Body{
		&Genesis{Payload: []byte("signed genesis")},
		&Trust{Stamp: testStamp, Trust: []byte("trust.json")},
		&CreateActivation{authority(testID)},
		&DeleteActivation{authority("")},
		&Enrol{Stamp: testStamp, Request: []byte("join request")},
		&AddTags{authority("")},
		&RemoveTags{authority("")},
		&SendCommand{Authority: authority(testID), Document: []byte("{}"), Version: "1", ExecutionSeconds: 3600},
		&Mint{Stamp: testStamp, Command: testCommand, Attempt: 1, N: 2, NotBefore: testStamp},
		&Results{Stamp: testStamp, Command: testCommand, Attempt: 1, Rows: []fleet.Invocation{
			{Index: 300, State: fleet.InProgress, Code: -1},
			{
				Index: 301, State: fleet.Failed, Code: 7, Started: testStamp, Ended: testStamp + 1, Detail: fleet.Sum(nil), DetailSize: 9,
				Reason: "step 1 failed", Signature: bytes.Repeat([]byte{7}, 64),
			},
		}},
		&Expire{Stamp: testStamp, Command: testCommand, Attempt: 1},
		&Address{Stamp: testStamp, Request: []byte("change of address")},
		&CancelCommand{authority("")},
		&RemoveNode{authority("")},
		&Leave{Stamp: testStamp, Request: []byte("farewell")},
		&RenameNode{authority("")},
		&CreateOperator{authority("")},
		&DeleteOperator{authority("")},
		&PutTarget{authority("")},
		&DeleteTarget{authority("")},
		&Release{Stamp: testStamp, Command: testCommand, Attempt: 1, Indexes: []uint32{0, 300, 70000}},
		&GossipKey{Stamp: testStamp, Step: GossipKeyMade, Version: 1, Key: bytes.Repeat([]byte{8}, 32), Request: []byte("{}"), Proof: []byte("proof")},
		&Retire{Stamp: testStamp},
		&Features{Stamp: testStamp, Level: 2},
		&Seal{Stamp: testStamp, Command: testCommand, Attempt: 1, Digest: fleet.Sum(nil)},
		&Marks{Stamp: testStamp, Marks: []fleet.VoterMark{{Node: "mi-00000000000000001", Term: 3, Index: 70000}, {Node: "mi-00000000000000002"}}},
		&ScheduleBackup{authority("")},
		&AppointOperator{authority("")},
		&PutOperator{authority("")},
		&Define{Authority: authority(""), Type: "Document", Contents: [][]byte{[]byte("{}")}},
		&SecretKey{Stamp: testStamp, Key: []byte("secret key")},
		&CreateLease{authority("")},
		&RevokeLease{authority("")},
		&Signal{authority("")},
		&Derive{
			Stamp: testStamp, Record: sampleRecord().Encode(), Signatures: []identity.KeySignature{{Key: fleet.KeyID{1}, Signature: bytes.Repeat([]byte{7}, 64)}},
			Command: &DerivedCommand{Request: []byte(`{"A":"b"}`), Document: []byte("{}"), Version: "1", ExecutionSeconds: 3600},
		},
		&Notes{Stamp: testStamp, Voter: "mi-00000000000000001", Notes: []Note{{At: testStamp, Condition: "host/a", Value: "lost", Activity: fleet.Activity{
			Kind: fleet.AuditDenial, Action: "SendCommand", Outcome: fleet.OutcomeDenied, Operator: "ci", Parent: "ada", Address: "192.0.2.7:50000",
			Target: "web", Count: 2, Hosts: []fleet.AuditHost{{ID: "mi-00000000000000002", Name: "web1"}}, Detail: map[string]string{"Reason": "no role"},
		}}}},
		&Delivered{Stamp: testStamp, Delivery: fleet.Delivery{
			Name: "ops", Created: 7, Seq: 70000, Sent: 3, LastSent: testStamp, FailingSince: testStamp, Error: "timeout",
			Failures: []fleet.DeliveryFailure{{Since: testStamp, Until: testStamp + 1, Attempts: 2, Error: "rejected", Dropped: true, First: 5, Last: 6}},
		}},
		&Login{Stamp: testStamp, Source: "192.0.2.9:50000", Request: []byte("{}"), Attestation: Attestation{
			Statement:  Effect{Signers: Signers{TrustVersion: 1, Stamp: testStamp}, Kind: KindCreateLease, Body: fleet.Sum([]byte("{}"))}.Encode(),
			Signatures: []identity.KeySignature{{Key: fleet.KeyID{1}, Signature: make([]byte, 64)}},
		}},
		NewChange(testStamp, &ChangeV1{
			Parts: []fleet.ChangePart{{Type: "Document", Request: []byte("{}"), Proof: []byte("proof"), Contents: [][]byte{[]byte("text")}}},
			Basis: fleet.ChangeBasis{
				Unchanged: []fleet.NewestVersion{{Type: "Parameter", Name: "/a", Version: 2}},
				Totals:    []fleet.DefinitionTotal{{Type: "Window", Count: 3}},
			},
			Source:  "192.0.2.9:50000",
			Claimed: "192.0.2.10",
		}),
		&ExpireParameter{Stamp: testStamp, Name: "/a", Removal: &DerivedEffect{Request: []byte("{}"), Attestation: Attestation{
			Statement: Effect{
				Signers: Signers{TrustVersion: 1, Stamp: testStamp}, Kind: KindExpireParameter, Body: fleet.Sum([]byte("{}")), Operator: "ada", Policy: 7,
			}.Encode(),
			Signatures: []identity.KeySignature{{Key: fleet.KeyID{1}, Signature: make([]byte, 64)}},
		}}},
	}
}

// sample returns the sample of one kind of entry.
func sample[B Body]() B {
	for _, body := range samples() {
		if b, ok := body.(B); ok {
			return b
		}
	}
	panic(fmt.Sprintf("no sample of %T", *new(B)))
}

// Every kind has a valid sample, which decodes and encodes to the same bytes again.
func TestEveryKindIsDecoded(t *testing.T) {
	seen := map[Kind]bool{}
	for _, body := range samples() {
		seen[body.Kind()] = true
		if err := body.Check(); err != nil {
			t.Errorf("%s: Check: %v", body.Kind(), err)
		}

		b, err := Encode(body)
		testcheck.NoError(t, err)
		got, err := Decode(b)
		if err != nil {
			t.Errorf("%s: Decode: %v", body.Kind(), err)
			continue
		}
		if again, err := Encode(got); err != nil || !bytes.Equal(again, b) {
			t.Errorf("%s: encoded again as %x, %v; want %x", body.Kind(), again, err, b)
		}
	}

	for k := range kinds {
		if !seen[k] {
			t.Errorf("no sample of %s", k)
		}
	}
	if len(seen) != len(kinds) {
		t.Errorf("%d kinds have samples, %d have decoders", len(seen), len(kinds))
	}
}

// TestGolden pins the encoding of each kind, because running fleets have it in their logs.
func TestGolden(t *testing.T) {
	path := filepath.Join("testdata", "entries.txt")
	if *testcheck.Update {
		var out strings.Builder
		for _, body := range samples() {
			b, err := Encode(body)
			testcheck.NoError(t, err)
			fmt.Fprintf(&out, "%s %x\n", body.Kind(), b)
		}
		testcheck.NoError(t, os.WriteFile(path, []byte(out.String()), 0o644))
	}

	file, err := os.Open(path)
	testcheck.NoError(t, err)
	defer file.Close()
	golden := map[string][]byte{}
	for lines := bufio.NewScanner(file); lines.Scan(); {
		name, digits, _ := strings.Cut(lines.Text(), " ")
		b, err := hex.DecodeString(digits)
		testcheck.NoError(t, err)
		golden[name] = b
	}

	for _, body := range samples() {
		b, err := Encode(body)
		testcheck.NoError(t, err)
		if want := golden[body.Kind().String()]; !bytes.Equal(b, want) {
			t.Errorf("%s is written as\n%x, and logs have\n%x", body.Kind(), b, want)
		}
	}
}

// Whatever this release cannot decode exactly is ErrUnknown, because a later release may have written it.
func TestDecodeRefuses(t *testing.T) {
	mint, err := Encode(sample[*Mint]())
	testcheck.NoError(t, err)
	with := func(i int, v byte) []byte {
		b := bytes.Clone(mint)
		b[i] = v
		return b
	}
	extra := append([]byte{Version, byte(KindExpire)}, wire.MustMarshal(map[string]any{"s": 1, "c": "x", "a": 1, "new": true})...)

	for name, b := range map[string][]byte{
		"nothing":          nil,
		"only a version":   {Version},
		"version 0":        with(0, 0),
		"version 2":        with(0, 2),
		"kind 0":           with(1, 0),
		"kind 99":          with(1, 99),
		"kind 255":         with(1, 255),
		"no body":          mint[:2],
		"cut body":         mint[:len(mint)-1],
		"bytes after it":   append(bytes.Clone(mint), 0xc0),
		"body of another":  with(1, byte(KindTrust)),
		"an unknown field": extra,
		"too large":        append([]byte{Version, byte(KindGenesis)}, make([]byte, MaxSize)...),
		"allocation bomb":  {Version, byte(KindResults), 0x81, 0xa1, 'r', 0xdd, 0xff, 0xff, 0xff, 0xff},
	} {
		t.Run(name, func(t *testing.T) {
			body, err := Decode(b)
			if !errors.Is(err, ErrUnknown) {
				t.Errorf("Decode = %v, %v; want ErrUnknown", body, err)
			}
		})
	}
}

func TestEncodeRefusesLargeEntries(t *testing.T) {
	e := &SendCommand{Authority: authority(testID), Document: make([]byte, MaxDocument)}
	e.Request = make([]byte, MaxRequest)
	if _, err := Encode(e); fleet.KindOf(err) != fleet.TooLarge {
		t.Errorf("Encode = %v; want TooLarge", err)
	}
}

func TestKinds(t *testing.T) {
	for operation, want := range map[string]Kind{
		"CreateActivation": KindCreateActivation, "DeleteActivation": KindDeleteActivation,
		"AddTagsToResource": KindAddTags, "RemoveTagsFromResource": KindRemoveTags, "SendCommand": KindSendCommand,
		"DeregisterManagedInstance": KindRemoveNode, "RenameNode": KindRenameNode, "CreateOperator": KindCreateOperator, "DeleteOperator": KindDeleteOperator,
		"AppointOperator": KindAppointOperator, "PutOperator": KindPutOperator,
		"PutTarget": KindPutTarget, "DeleteTarget": KindDeleteTarget, "ScheduleBackup": KindScheduleBackup,
	} {
		if k, ok := KindOf(operation); !ok || k != want || k.Operation() != operation {
			t.Errorf("KindOf(%q) = %v, %v; want %v, with the same operation", operation, k, ok, want)
		}
	}
	for _, operation := range []string{"", "Mint", "sendcommand", "Enrol"} {
		if k, ok := KindOf(operation); ok {
			t.Errorf("KindOf(%q) = %v; want no kind", operation, k)
		}
	}
}

// Check rejects an entry that is malformed or exceeds a limit, without looking at any state.
func TestCheckRefuses(t *testing.T) {
	rows := func(edit func([]fleet.Invocation)) Body {
		e := sample[*Results]()
		edit(e.Rows)
		return e
	}
	auth := func(edit func(*SendCommand)) Body {
		e := sample[*SendCommand]()
		edit(e)
		return e
	}

	// These values are valid except for their length.
	var tooManyAnswers []Said
	for i := range uint32(MaxSaid + 1) {
		tooManyAnswers = append(tooManyAnswers, Said{i, "a"})
	}
	var tooManyIndexes []uint32
	for i := range uint32(MaxReleased + 1) {
		tooManyIndexes = append(tooManyIndexes, i)
	}
	longCondition := Note{Condition: strings.Repeat("a", MaxConditionKey+1)}
	tooManyFailures := fleet.Delivery{Failures: make([]fleet.DeliveryFailure, KeptFailures+1)}

	for name, body := range map[string]Body{
		"genesis without payload":     &Genesis{},
		"trust without stamp":         &Trust{Trust: []byte("x")},
		"trust of a far time":         &Trust{Stamp: MaxStamp + 1, Trust: []byte("x")},
		"trust too large":             &Trust{Stamp: testStamp, Trust: make([]byte, MaxTrust+1)},
		"activation without ID":       &CreateActivation{authority("")},
		"activation with another ID":  &CreateActivation{authority("A")},
		"removal with an ID":          &RemoveNode{authority(testID)},
		"tags with an ID":             &AddTags{authority(testID)},
		"join request too large":      &Enrol{Stamp: testStamp, Request: make([]byte, maxNodeRequest+1)},
		"address without request":     &Address{Stamp: testStamp},
		"leave without request":       &Leave{Stamp: testStamp},
		"leave too large":             &Leave{Stamp: testStamp, Request: make([]byte, maxNodeRequest+1)},
		"target with an ID":           &PutTarget{authority(testID)},
		"removed target with an ID":   &DeleteTarget{authority(testID)},
		"schedule with an ID":         &ScheduleBackup{authority(testID)},
		"no request":                  auth(func(e *SendCommand) { e.Request = nil }),
		"request too large":           auth(func(e *SendCommand) { e.Request = make([]byte, MaxRequest+1) }),
		"no proof":                    auth(func(e *SendCommand) { e.Proof = nil }),
		"proof too large":             auth(func(e *SendCommand) { e.Proof = make([]byte, MaxProof+1) }),
		"too much random":             auth(func(e *SendCommand) { e.Random = make([]byte, MaxRandom+1) }),
		"long client address":         auth(func(e *SendCommand) { e.Source = strings.Repeat("1", MaxSource+1) }),
		"no notes":                    &Notes{Stamp: testStamp, Voter: "mi-00000000000000001"},
		"notes of no voter":           &Notes{Stamp: testStamp, Notes: make([]Note, 1)},
		"long condition":              &Notes{Stamp: testStamp, Voter: "mi-00000000000000001", Notes: []Note{longCondition}},
		"too many failures":           &Delivered{Stamp: testStamp, Delivery: tooManyFailures},
		"negative stamp":              auth(func(e *SendCommand) { e.Stamp = -1 }),
		"no document":                 auth(func(e *SendCommand) { e.Document = nil }),
		"document too large":          auth(func(e *SendCommand) { e.Document = make([]byte, MaxDocument+1) }),
		"document version":            auth(func(e *SendCommand) { e.Version = "0" }),
		"no execution time":           auth(func(e *SendCommand) { e.ExecutionSeconds = 0 }),
		"long execution time":         auth(func(e *SendCommand) { e.ExecutionSeconds = MaxExecutionSeconds + 1 }),
		"mint of no command":          &Mint{Stamp: testStamp, NotBefore: testStamp, N: 2},
		"mint from no time":           &Mint{Stamp: testStamp, Command: testCommand, N: 2},
		"expire of no command":        &Expire{Stamp: testStamp, Command: "x"},
		"an answer twice":             &Expire{Stamp: testStamp, Command: testCommand, Said: []Said{{1, "a"}, {1, "b"}}},
		"an empty answer":             &Expire{Stamp: testStamp, Command: testCommand, Said: []Said{{1, ""}}},
		"a long answer":               &Expire{Stamp: testStamp, Command: testCommand, Said: []Said{{1, strings.Repeat("a", MaxSaidText+1)}}},
		"too many answers":            &Expire{Stamp: testStamp, Command: testCommand, Said: tooManyAnswers},
		"no rows":                     &Results{Stamp: testStamp, Command: testCommand},
		"rows out of order":           rows(func(r []fleet.Invocation) { r[1].Index = 299 }),
		"a row twice":                 rows(func(r []fleet.Invocation) { r[1].Index = 300 }),
		"rows of two shards":          rows(func(r []fleet.Invocation) { r[1].Index = 512 }),
		"pending row":                 rows(func(r []fleet.Invocation) { r[0].State = fleet.Pending }),
		"row in no state":             rows(func(r []fleet.Invocation) { r[0].State = 200 }),
		"long reason":                 rows(func(r []fleet.Invocation) { r[0].Reason = strings.Repeat("x", MaxReason+1) }),
		"reason that is not text":     rows(func(r []fleet.Invocation) { r[0].Reason = "\xff" }),
		"short signature":             rows(func(r []fleet.Invocation) { r[0].Signature = []byte{1} }),
		"row that ended before 1970":  rows(func(r []fleet.Invocation) { r[0].Ended = -1 }),
		"row that decides for itself": rows(func(r []fleet.Invocation) { r[0].Decided = 9 }),
		"row that releases itself":    rows(func(r []fleet.Invocation) { r[0].Released = 9 }),
		"row that is released":        rows(func(r []fleet.Invocation) { r[0].State = fleet.Released }),
		"release of no command":       &Release{Stamp: testStamp, Indexes: []uint32{1}},
		"release at no time":          &Release{Command: testCommand, Indexes: []uint32{1}},
		"gossip key of no step":       &GossipKey{Stamp: testStamp},
		"gossip key of another step":  &GossipKey{Stamp: testStamp, Step: 4},
		"gossip key that is short":    &GossipKey{Stamp: testStamp, Step: GossipKeyMade, Key: make([]byte, 31)},
		"gossip key without time":     &GossipKey{Step: GossipKeyMade, Key: make([]byte, 32)},
		"gossip key used and made":    &GossipKey{Stamp: testStamp, Step: GossipKeyUsed, Key: make([]byte, 32)},
		"gossip key half signed":      &GossipKey{Stamp: testStamp, Step: GossipKeyMade, Key: make([]byte, 32), Request: []byte("{}")},
		"release of nobody":           &Release{Stamp: testStamp, Command: testCommand},
		"release of one twice":        &Release{Stamp: testStamp, Command: testCommand, Indexes: []uint32{1, 1}},
		"release out of order":        &Release{Stamp: testStamp, Command: testCommand, Indexes: []uint32{2, 1}},
		"release of too many":         &Release{Stamp: testStamp, Command: testCommand, Indexes: tooManyIndexes},
		"too many rows": &Results{Stamp: testStamp, Command: testCommand,
			Rows: make([]fleet.Invocation, fleet.ShardSize+1)},
	} {
		t.Run(name, func(t *testing.T) {
			err := body.Check()
			if k := fleet.KindOf(err); k != fleet.Invalid && k != fleet.TooLarge {
				t.Errorf("Check = %v; want Invalid or TooLarge", err)
			}
		})
	}
}

// FuzzDecode checks that any input is either ErrUnknown, or an entry that can be checked, encoded and decoded again.
func FuzzDecode(f *testing.F) {
	for _, body := range samples() {
		b, err := Encode(body)
		testcheck.NoError(f, err)
		f.Add(b)
	}

	f.Fuzz(func(t *testing.T, b []byte) {
		body, err := Decode(b)
		if err != nil {
			if !errors.Is(err, ErrUnknown) {
				t.Fatalf("an error that is not ErrUnknown: %v", err)
			}
			return
		}
		if body.Kind() != Kind(b[1]) {
			t.Fatalf("kind %d was decoded as %s", b[1], body.Kind())
		}
		_ = body.Check()

		again, err := Encode(body)
		if err != nil {
			// The input may use a more compact encoding than ours.
			return
		}
		if _, err := Decode(again); err != nil {
			t.Fatalf("encoded again it cannot be read: %v", err)
		}
	})
}

// Every kind after the first twenty must declare a feature level, no higher than MaxLevel.
func TestLevels(t *testing.T) {
	for kind := range kinds {
		level, said := levels[kind]
		if kind > KindDeleteTarget && !said {
			t.Errorf("%s: say in levels (features.go) which feature level it needs", kind)
		}
		if said && (level <= BaseLevel || level > MaxLevel) {
			t.Errorf("%s needs feature level %d, which is not between %d and %d", kind, level, BaseLevel+1, MaxLevel)
		}
	}
	for kind := range levels {
		if _, ok := kinds[kind]; !ok {
			t.Errorf("a level for %s, which is no kind", kind)
		}
	}
}

// KindOf returns the entry kind for an operation, or false if there is none.
func KindOf(operation string) (Kind, bool) {
	for k, info := range kinds { // at most one kind matches, so map order does not matter
		if operation != "" && info.operation == operation {
			return k, true
		}
	}
	return 0, false
}
