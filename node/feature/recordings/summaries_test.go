package recordings

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"filippo.io/age"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/clientaddr"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/sessioncast"
	"fleet/node/system/disk"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

const web1, web2 fleet.NodeID = "mi-00000000000000001", "mi-00000000000000002"

var (
	rootKey    = identity.KeyFromSeed([32]byte{7})
	discard    = slog.New(slog.DiscardHandler)
	auditorKey = must(age.ParseX25519Identity("AGE-SECRET-KEY-1" + strings.Repeat("GFPYYSJZ", 6) + "GFPQ4EGAEX"))
)

type query = fleet.ListSessionSummariesRequest

func (voter) NameOf(id fleet.NodeID) string { return "web" + string(id[len(id)-1:]) }
func (voter) RootKeys() []fleet.PublicKey   { return []fleet.PublicKey{rootKey.Public()} }
func (voter) Log(string) *slog.Logger       { return discard }

func (v voter) Read(context.Context) (*state.Store, error) { return v.store, nil }

func must[T any](v T, err error) T {
	check(err)
	return v
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func sessionID(n int) fleet.CommandID {
	return fleet.CommandID(fmt.Sprintf("6d5f1bb4-0000-4000-8000-%012d", n))
}

func storeIn(dir string) *Store {
	return NewStore(voter{dir: dir, budget: disk.New(dir, 1<<20, time.Now), store: state.New()})
}

func putCommand(k *Store, n int, node fleet.NodeID, operator fleet.OperatorName, user string) {
	tx := k.host.Store().Write()
	tx.PutCommand(&fleet.Command{
		ID: sessionID(n), DocumentName: entry.SessionDocument, Operator: operator, RunAs: user, Targets: []fleet.NodeID{node},
		Created: time.Now().UnixNano(), Parameters: wire.MustMarshal(wire.StringMap{"reason": {"ticket 7"}}),
	})
	tx.Commit()
}

func listAll(t *testing.T, k *Store, q query) (all []fleet.SessionSummary) {
	for q.MaxResults = 2; ; {
		page := must(k.List(t.Context(), &q))
		all = append(all, page.Sessions...)
		if q.NextToken = page.NextToken; q.NextToken == "" {
			return all
		}
	}
}

func emergencyReport(key identity.PrivateKey) rpc.SessionReport {
	grant := identity.Emergency{Node: web1, Account: "root"}
	return rpc.SessionReport{Signature: grant.Sign(key), Summary: fleet.SessionSummary{
		CommandId: grant.ID(), InstanceId: web1, User: "root", Emergency: true, Source: "192.0.2.7:5", Recorded: fleet.RecordedYes,
	}}
}

func TestSummariesOutliveCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, start := t.TempDir(), fleet.InstantOf(time.Now().UnixNano())
		k := storeIn(dir)
		for n := range 8 {
			node := []fleet.NodeID{web1, web2}[n%2]
			putCommand(k, n, node, []fleet.OperatorName{"kim", "ada"}[n/4], []string{"deploy", "", ""}[n%3])
			for _, ending := range []string{"", "closed", "killed", ""} { // the first ending is final
				check(k.accept(&rpc.SessionReport{Summary: fleet.SessionSummary{
					CommandId: sessionID(n), InstanceId: node, Operator: "forged", Source: "a", Ending: ending, Recorded: []string{"yes", "no"}[n/7],
				}}))
				k.index.recent = nil
			}
			must(appendFile(filepath.Join(k.index.dir(), dayOf(start)+longTerm), []byte("\n{\"CommandId\":\"torn"), false))
			time.Sleep(4 * time.Hour)
		}
		k = storeIn(dir) // without commands
		expect := func(q query, want string) {
			check(k.index.sweep())
			got := ""
			for _, s := range listAll(t, k, q) {
				got += string(s.CommandId[35:])
				if s.Ending != "closed" || s.Reason != "ticket 7" {
					t.Errorf("wrong summary: %+v", s)
				}
			}
			if got != want {
				t.Errorf("%+v on %s: sessions %q, want %q", q, time.Now(), got, want)
			}
		}
		expect(query{}, "76543210")
		expect(query{Host: "web2"}, "7531")
		expect(query{Host: string(web1), Operator: "kim"}, "20")
		expect(query{User: "deploy"}, "630")
		expect(query{Since: start + 5*3600, Until: start + 25*3600}, "65432")
		expect(query{Prefix: string(sessionID(1))}, "1")
		time.Sleep(Retention)
		expect(query{}, "6543210")
		time.Sleep(5 * day)
		expect(query{}, "")
	})
}

func TestReleasedRecordingsAreListed(t *testing.T) {
	dir := t.TempDir()
	check(os.CopyFS(dir, os.DirFS("testdata/corpus/0.2.0")))
	k := storeIn(dir)
	for _, operator := range []string{"", "kim"} { // without and with its command
		check(k.backfill(t.Context()))
		if got := listAll(t, storeIn(dir), query{}); len(got) != 1 || got[0].CommandId != sessionID(1) || got[0].Operator != operator {
			t.Errorf("got %+v, want one session of operator %q", got, operator)
		}
		putCommand(k, 1, web1, "kim", "")
	}
}

func TestRejectedReports(t *testing.T) {
	k := storeIn(t.TempDir())
	putCommand(k, 1, web2, "kim", "")
	for name, change := range map[string]func(*rpc.SessionReport){
		"another key":            func(r *rpc.SessionReport) { *r = emergencyReport(identity.KeyFromSeed([32]byte{8})) },
		"another host":           func(r *rpc.SessionReport) { r.Summary.InstanceId = web2 },
		"another account":        func(r *rpc.SessionReport) { r.Summary.User = "deploy" },
		"another recording":      func(r *rpc.SessionReport) { r.Summary.CommandId, r.Sealed = sessionID(1), []byte("x") },
		"another host's command": func(r *rpc.SessionReport) { r.Summary.CommandId, r.Summary.Emergency = sessionID(1), false },
	} {
		r := emergencyReport(rootKey)
		change(&r)
		if err := k.accept(&r); fleet.KindOf(err) != fleet.Denied || k.Used()+k.IndexUsed() != 0 {
			t.Errorf("%s: %v, want a denial and nothing stored", name, err)
		}
	}
	k.index.used.Store(k.index.limit())
	if err := k.accept(new(emergencyReport(rootKey))); fleet.KindOf(err) != fleet.Unavailable || len(k.Warnings()) != 1 {
		t.Errorf("full index: %v, warnings %v", err, k.Warnings())
	}
}

// An emergency session is reported after an agent crash and a long outage.
func TestSpoolSurvivesCrashAndOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, k, report, back := t.TempDir(), storeIn(t.TempDir()), emergencyReport(rootKey), time.Now().Add(time.Hour)
		id := report.Summary.CommandId
		s := OpenSpool(dir, nil, time.Now, discard)
		s.Put(report)
		for n, text := range []string{"one ", "two"} {
			check(s.Append(id, uint32(n), must(sessioncast.Seal([]age.Recipient{auditorKey.Recipient()}, []byte(text)))))
		}
		must(appendFile(s.path(id), []byte{0, 0, 1, 0, 9}, false)) // a torn chunk

		calls := 0
		s = OpenSpool(dir, func(_ context.Context, r *rpc.SessionReport) error {
			if calls++; time.Now().Before(back) || calls%2 == 0 {
				return io.ErrClosedPipe
			}
			return k.accept(r)
		}, time.Now, discard)
		go s.Run(t.Context())
		time.Sleep(2 * time.Hour)
		got := listAll(t, k, query{Operator: fleet.RootOperator})
		if len(got) != 1 || got[0].Ending != AgentCrashed || got[0].Recorded != fleet.RecordedPartial || got[0].Seconds != 0 || got[0].ExitCode != nil {
			t.Errorf("got %+v, want one crashed session", got)
		}
		var stored bytes.Buffer
		check(k.Read(t.Context(), id, &stored))
		if text := string(must(io.ReadAll(sessioncast.Open(&stored, auditorKey)))); text != "one two" || s.used.Load() != 0 || len(s.Warnings()) != 1 {
			t.Errorf("recording %q, %d bytes left, warnings %v", text, s.used.Load(), s.Warnings())
		}
		time.Sleep(warnFor)
		s.Flush(t.Context(), id)
		if files := must(os.ReadDir(dir)); len(files)+len(s.Warnings()) != 0 {
			t.Errorf("left over: %v, %v", files, s.Warnings())
		}
	})
}

func TestSpoolSavesOnceDiskRecovers(t *testing.T) {
	dir, report := filepath.Join(t.TempDir(), "spool"), emergencyReport(rootKey)
	check(os.WriteFile(dir, nil, 0o600)) // blocks the directory
	s := OpenSpool(dir, func(context.Context, *rpc.SessionReport) error { return io.ErrClosedPipe }, time.Now, discard)
	s.Put(report)
	check(os.Remove(dir))
	s.Flush(t.Context(), report.Summary.CommandId)
	if n := len(OpenSpool(dir, nil, time.Now, discard).entries); n != 1 {
		t.Errorf("%d summaries after a restart, want 1", n)
	}
}

func TestSpoolIsBounded(t *testing.T) {
	s := OpenSpool(filepath.Join(os.DevNull, "unwritable"), nil, time.Now, discard)
	emergency := emergencyReport(rootKey)
	emergency.Summary.Ending = "closed"
	s.Put(emergency)
	for n := range maxSpooled {
		s.Put(rpc.SessionReport{Summary: fleet.SessionSummary{CommandId: sessionID(n), Began: fleet.Instant(n + 1), Ending: "closed"}})
	}
	if _, oldest := s.entries[sessionID(0)]; oldest || len(s.entries) != maxSpooled {
		t.Errorf("%d entries, oldest ordinary one kept: %v", len(s.entries), oldest)
	}
	s.used.Store(maxSpoolBytes)
	if err := s.Append(emergency.Summary.CommandId, 0, []byte("x")); fleet.KindOf(err) != fleet.TooLarge {
		t.Errorf("append to a full spool: %v", err)
	}
}

func TestStopDoesNotWaitForVoters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		began := time.Now()
		w := NewWriter(ctx, []age.Recipient{auditorKey.Recipient()}, func(ctx context.Context, _ uint32, _ []byte) error {
			<-ctx.Done()
			return ctx.Err()
		})
		must(w.Write(make([]byte, 2*maxBuffered)))
		if _, err := w.Write([]byte("x")); err == nil || time.Since(began) != time.Second {
			t.Errorf("a blocked write returned %v after %s", err, time.Since(began))
		}
		if err := w.Close(); err == nil || time.Since(began) != time.Second+grace {
			t.Errorf("Close returned %v after %s", err, time.Since(began))
		}
	})
}

// Version 1 of both stored formats.
const (
	goldenLine = "\n" + `{"CommandId":"6d5f1bb4-0000-4000-8000-000000000001","InstanceId":"mi-00000000000000001","Name":"web1","User":"root",` +
		`"Operator":"(root-key)","Reason":"outage","Began":1.5,"Emergency":true,"Source":"192.0.2.7:5","Recorded":"yes","Ending":"closed",` +
		`"ExitCode":143,"Signal":"TERM","Seconds":2.5,"Events":"shell\n"}`
	goldenEntry = "\x83\xa1v\x01\xa1r\x81\xa1m\x81\xa1c\xd9\x246d5f1bb4-0000-4000-8000-000000000001\xa1t\x07" // node/peer/rpc pins the full report
)

func TestSummaryFormats(t *testing.T) {
	from, to := storeIn(t.TempDir()), storeIn(t.TempDir())
	const file = "session-index/1970-01-01.year.v1"
	must(appendFile(from.host.File(file), []byte(goldenLine), false))
	check(to.index.add(&listAll(t, from, query{})[0]))
	if got := string(must(os.ReadFile(to.host.File(file)))); got != goldenLine {
		t.Errorf("got %s\nwant %s", got, goldenLine)
	}
	if e, err := parseSpooled(strings.NewReader(goldenEntry)); err != nil || e.Reported != 7 || e.Report.Summary.CommandId != sessionID(1) {
		t.Errorf("spool entry: %+v, %v", e, err)
	}
	for _, bad := range []string{"", goldenEntry[:20], strings.Replace(goldenEntry, "v\x01", "v\x02", 1), strings.Replace(goldenEntry, "6d5", "../", 1)} {
		if _, err := parseSpooled(strings.NewReader(bad)); err == nil {
			t.Errorf("accepted %q", bad)
		}
	}
}

func FuzzSummaries(f *testing.F) {
	f.Add([]byte(goldenLine))
	f.Add([]byte(goldenEntry))
	k := storeIn(f.TempDir())
	check(os.Mkdir(k.index.dir(), 0o700))
	f.Fuzz(func(t *testing.T, b []byte) {
		check(os.WriteFile(filepath.Join(k.index.dir(), "1970-01-01"+longTerm), b, 0o600))
		found, _ := k.index.list(t.Context(), &query{MaxResults: 5})
		if e, err := parseSpooled(bytes.NewReader(b)); err == nil {
			found = append(found, e.Report.Summary)
		}
		if slices.ContainsFunc(found, func(s fleet.SessionSummary) bool {
			return !filepath.IsLocal(string(s.CommandId)) || s.Began.Nanos() < 0
		}) {
			t.Errorf("accepted %+v", found)
		}
	})
}

func FuzzOpen(f *testing.F) {
	piece := func(sealed []byte) *bytes.Buffer {
		var b bytes.Buffer
		check(wire.WriteFrame(&b, sessioncast.Frame(0, sealed)))
		return &b
	}
	sealed := must(sessioncast.Seal([]age.Recipient{auditorKey.Recipient()}, make([]byte, 2*sessioncast.MaxPlain)))
	f.Add(piece(sealed).Bytes())
	f.Add(must(io.ReadAll(must(age.Decrypt(bytes.NewReader(sealed), auditorKey)))))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, _ = io.Copy(io.Discard, sessioncast.Open(bytes.NewReader(b), auditorKey)) // must not panic
		// Anyone can encrypt to an auditor, so the compressed content is untrusted too.
		var encrypted bytes.Buffer
		w := must(age.Encrypt(&encrypted, auditorKey.Recipient()))
		must(w.Write(b))
		check(w.Close())
		if n, _ := io.Copy(io.Discard, sessioncast.Open(piece(encrypted.Bytes()), auditorKey)); n > sessioncast.MaxPlain+1 {
			t.Errorf("one piece expanded to %d bytes", n)
		}
	})
}

func TestSummariesKeepThePersonAndClient(t *testing.T) {
	dir, key := t.TempDir(), identity.KeyFromSeed(fleet.Sum([]byte("lease")))
	k := storeIn(dir)
	putCommand(k, 1, web1, "kim-db", "")
	tx := k.host.Store().Write()
	c := *tx.Command(sessionID(1))
	c.Comment = clientaddr.Comment(clientaddr.With(t.Context(), "192.0.2.8"))
	tx.PutCommand(&c)
	tx.PutLease(&state.Lease{Name: c.Operator, Key: key.Public(), Parent: "kim"})
	tx.PutRequest(&state.Request{Kind: entry.KindSendCommand, Object: string(c.ID), Proof: identity.SignProof(key, identity.Proof{
		Fleet: fleet.IDOf(rootKey.Public()), Operator: c.Operator, Key: key.Public().ID(), Operation: "SendCommand", NotAfter: c.Created,
	})})
	tx.Commit()
	emergency := emergencyReport(rootKey)
	for _, report := range []*rpc.SessionReport{{Summary: fleet.SessionSummary{CommandId: c.ID, InstanceId: web1}}, &emergency} {
		report.Summary.Person, report.Summary.ClaimedAddress = "forged", "198.51.100.1"
		check(k.accept(report))
	}

	k = storeIn(dir) // without the command and the lease
	for q, want := range map[query]string{
		{Operator: "kim", OrPerson: true}:    "kim 192.0.2.8",
		{Operator: "kim-db", OrPerson: true}: "kim 192.0.2.8",
		{Operator: "kim"}:                    "",
		{Operator: "forged", OrPerson: true}: "",
		{Operator: fleet.RootOperator}:       " ",
	} {
		got := ""
		for _, s := range listAll(t, k, q) {
			got += s.Person + " " + s.ClaimedAddress
		}
		if got != want {
			t.Errorf("%+v: got %q, want %q", q, got, want)
		}
	}
}
