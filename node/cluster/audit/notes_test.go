package audit

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

func (h *fakeHost) setQuorum(has bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.noQuorum = !has
}

// activities counts the proposed activities by action.
func (h *fakeHost) activities() (counts map[string]int, notes int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	counts = map[string]int{}
	for _, n := range h.noted {
		counts[n.Action] += max(1, n.Count)
	}
	return counts, len(h.noted)
}

func TestNotesWaitOnDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, dir := newFakeHost(t, hourlyLines(1, "ada")), t.TempDir()
		killed := New(h, dir, century)
		for i := range 3 {
			killed.Notes.Add(fleet.Activity{Kind: fleet.AuditRead, Action: fmt.Sprint("Read", i)})
		}
		path := filepath.Join(dir, notesFile)
		testcheck.NoError(t, os.Truncate(path, int64(killed.Notes.size-5)))

		h.setQuorum(false)
		k, _ := h.startMaintainer(dir, century)
		time.Sleep(time.Minute)
		h.setQuorum(true)
		k.Notes.Wait(t.Context())
		if got, _ := h.activities(); fmt.Sprint(got) != "map[LoseAuditLines:1 Read0:1 Read1:1]" {
			t.Errorf("got %v", got)
		}
		if _, err := os.Stat(path); err == nil {
			t.Error("confirmed notes are still on disk")
		}
	})
}

func TestFloodsAreCounted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeHost(t, hourlyLines(1, "ada"))
		k, _ := h.startMaintainer(t.TempDir(), century)
		const flood = 5000
		for i := range flood {
			k.Notes.Add(fleet.Activity{
				Kind: fleet.AuditDenial, Action: "SendCommand", Outcome: fleet.OutcomeDenied, Target: fmt.Sprint(i),
				Address: fmt.Sprint("192.0.2.7:", i), Hosts: []fleet.AuditHost{{Name: fmt.Sprint(i)}},
			})
		}
		k.Notes.Add(fleet.Activity{Kind: fleet.AuditDenial, Action: "DeleteOperator", Outcome: fleet.OutcomeDenied, Operator: "eve"})
		time.Sleep(time.Second)
		if got, _ := h.activities(); got["DeleteOperator"] != 1 {
			t.Errorf("the flood delays another operator's denial: %v", got)
		}
		time.Sleep(countEvery)
		got, notes := h.activities()
		if last := h.noted[notes-1]; got["SendCommand"] != flood || notes != noteRate.Burst+2 || last.Address != "192.0.2.7" || last.Target != "(several)" {
			t.Errorf("%d notes count %v; the last is from %s about %s", notes, got, last.Address, last.Target)
		}
	})
}

func TestCountedReadsKeepTheirClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeHost(t, hourlyLines(1, "ada"))
		k, _ := h.startMaintainer(t.TempDir(), century)
		read := func(client string) {
			k.Notes.Add(fleet.Activity{
				Kind: fleet.AuditRead, Action: ActionGetSecrets, Outcome: fleet.OutcomeSuccess, Operator: "ci", Detail: map[string]string{fleet.DetailClaimedAddress: client},
			})
		}
		for range noteRate.Burst + 5 {
			read("192.0.2.7")
		}
		read("2001:db8::8")
		time.Sleep(2 * countEvery)
		_, notes := h.activities()
		got := map[string]int{}
		for _, note := range h.noted[:notes] {
			got[note.Detail[fleet.DetailClaimedAddress]] += max(1, note.Count)
		}
		if got["192.0.2.7"] != noteRate.Burst+5 || got["2001:db8::8"] != 1 {
			t.Errorf("got %v", got)
		}
	})
}

func TestWaitingNotesAreBounded(t *testing.T) {
	testcheck.Long(t)
	synctest.Test(t, func(t *testing.T) {
		h, dir := newFakeHost(t, hourlyLines(1, "ada")), t.TempDir()
		h.setQuorum(false)
		k, _ := h.startMaintainer(dir, century)
		const added = 2500
		for range added {
			k.Notes.Add(fleet.Activity{Kind: fleet.AuditEvent, Action: "Event", Target: strings.Repeat("x", entry.MaxLineText)})
		}
		info, err := os.Stat(filepath.Join(dir, notesFile))
		if testcheck.NoError(t, err); info.Size() > maxWaiting+entry.MaxLine {
			t.Errorf("the file has %d bytes", info.Size())
		}
		h.setQuorum(true)
		time.Sleep(2 * countEvery)
		if got, _ := h.activities(); got[fleet.ActionLoseAudit] == 0 || got["Event"]+got[fleet.ActionLoseAudit] != added {
			t.Errorf("got %v", got)
		}
	})
}

func TestFloodOfOnePersonSparesTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newFakeHost(t, hourlyLines(1, "ada"))
		txn := h.store.Write()
		txn.PutLease(&state.Lease{Name: "eve@corp", Key: fleet.PublicKey{1}, Login: &fleet.Login{Subject: "eve"}})
		txn.PutLease(&state.Lease{Name: "bob@corp", Key: fleet.PublicKey{2}, Login: &fleet.Login{Subject: "bob"}})
		txn.Commit()
		k, _ := h.startMaintainer(t.TempDir(), century)
		for range noteRate.Burst + 1 {
			k.Notes.Add(fleet.Activity{Kind: fleet.AuditDenial, Action: "SendCommand", Operator: "eve@corp", Parent: "sso:corp"})
		}
		k.Notes.Add(fleet.Activity{Kind: fleet.AuditDenial, Action: "GetSecrets", Operator: "bob@corp", Parent: "sso:corp"})
		time.Sleep(time.Second)
		if got, _ := h.activities(); got["GetSecrets"] != 1 || got["SendCommand"] != noteRate.Burst {
			t.Errorf("got %v", got)
		}
	})
}
