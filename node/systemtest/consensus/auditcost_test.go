package consensus

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/lifecycle"
	"fleet/node/lib/testcheck"
	"fleet/node/protocol/auditformat"
	"fleet/node/sim"
	"fleet/raftfsm/entry"
)

type auditLoad struct {
	operation string
	callers   int
	unchecked bool // the leader proposes it without the checks that an operator's request gets first
}

// TestAuditCost measures the proposal throughput of three voters with the audit trail and, at
// level 4, without. It uses real time, TLS and files, and needs an idle machine:
//
//	FLEET_TEST_AUDIT_COST=5 go test ./node/systemtest/consensus -run '^TestAuditCost$' -v
func TestAuditCost(t *testing.T) {
	rounds, _ := strconv.Atoi(os.Getenv("FLEET_TEST_AUDIT_COST"))
	if rounds < 1 {
		t.Skip("set FLEET_TEST_AUDIT_COST to a number of rounds, on an idle machine")
	}

	loads := []auditLoad{
		{operation: "PutTarget", callers: 1},
		{operation: "PutTarget", callers: 64},
		{operation: "SendCommand", callers: 1},
		{operation: "SendCommand", callers: 64},
		{operation: "SendCommand", callers: 64, unchecked: true},
	}
	took := make([][2]time.Duration, len(loads)) // without audit, and with it

	// Alternate between the two fleets in short turns, so that varying machine load affects both
	// equally. Each round uses new fleets, to keep the heap small enough that a garbage collection
	// is shorter than a turn.
	const turns = auditformat.SegmentLines / turnSize
	for range rounds {
		t.Run("round", func(t *testing.T) {
			fleets := [2]*sim.Fleet{newFleetAt(t, 4), newFleetAt(t, entry.Level5)}
			for i, load := range loads {
				for turn := range turns {
					for _, f := range rand.Perm(2) {
						took[i][f] += timeProposals(fleets[f], load, i*turns+turn)
					}
				}
			}
		})
	}

	for i, load := range loads {
		n := float64(rounds * turns * turnSize)
		without, with := n/took[i][0].Seconds(), n/took[i][1].Seconds()
		t.Logf("%+v: %.0f/s without audit, %.0f/s with; cost %.1f%%", load, without, with, 100*(1-with/without))
	}
}

func newFleetAt(t *testing.T, level uint32) *sim.Fleet {
	f := sim.NewWith(t, 3, 0, sim.Options{Levels: map[string]uint32{"n1": level, "n2": level, "n3": level}})
	t.Cleanup(func() {
		for _, n := range f.Nodes {
			n.Lifecycle.End(lifecycle.ErrStopped)
			<-n.Done()
		}
	})
	f.Net.SetLatency(0)
	f.Await(time.Minute, "the level is reached", func() bool { return f.Nodes["n1"].StateMachine().Store().Features() == level })
	return f
}

// turnSize is the number of entries that one fleet commits before it is the other's turn.
const turnSize = 128

// timeProposals returns the time for one turn, until every voter has written its lines.
func timeProposals(f *sim.Fleet, load auditLoad, series int) time.Duration {
	entries := make([]entry.Body, turnSize)
	for i := range entries {
		entries[i] = signedEntry(f, load.operation, series*len(entries)+i)
	}
	leader := f.Nodes[f.AwaitLeader()].Voter()

	began := time.Now()
	var wg sync.WaitGroup
	for first := 0; first < load.callers && !load.unchecked; first++ {
		wg.Go(func() {
			for i := first; i < len(entries); i += load.callers {
				a := entries[i].(interface{ Signed() *entry.Authority }).Signed()
				if _, err := leader.StateWriter.Mutate(f.T.Context(), load.operation, a.Request, a.Proof); err != nil {
					f.T.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	if load.unchecked {
		proposeAll(f, load.callers, entries)
	}

	for _, n := range f.Nodes {
		m := n.Voter()
		wg.Go(func() {
			if err := cmp.Or(m.Member.FSM.WaitApplied(f.T.Context(), leader.Member.FSM.Applied()), m.Trail().Flush()); err != nil {
				f.T.Error(err)
			}
		})
	}
	wg.Wait()
	return time.Since(began)
}

// signedEntry returns a change that writes one line, or a command that matches no host and writes two.
func signedEntry(f *sim.Fleet, operation string, serial int) entry.Body {
	content, _, _ := document.Builtin("AWS-RunShellScript")
	nobody := []fleet.Target{{Key: "tag:role", Values: []string{"none"}}}
	var request any = entry.PutTargetV1{Name: "web", Targets: nobody, Description: fmt.Sprint(serial)}
	if operation == "SendCommand" {
		request = entry.SendCommandV1{
			DocumentName: "AWS-RunShellScript", DocumentHash: fleet.Sum(content).String(), DocumentHashType: "Sha256",
			Targets: nobody, Parameters: map[string][]string{"commands": {"uptime"}},
		}
	}
	body, err := json.Marshal(request)
	testcheck.NoError(f.T, err)

	proof := identity.SignProof(f.Credential.Key, identity.Proof{
		Fleet:     f.Credential.Fleet,
		Operator:  f.Credential.Operator,
		Key:       f.Credential.Key.Public().ID(),
		Operation: operation,
		Body:      fleet.Sum(body),
		Nonce:     [16]byte{byte(serial), byte(serial >> 8), byte(serial >> 16)},
		NotAfter:  time.Now().Add(5 * time.Minute).UnixNano(),
	})
	a := entry.Authority{Stamp: time.Now().UnixNano(), Request: body, Proof: proof}

	if operation == "PutTarget" {
		return &entry.PutTarget{Authority: a}
	}
	a.ID = fmt.Sprintf("00000000-0000-4000-8000-%012x", serial)
	return &entry.SendCommand{Authority: a, Document: content, Version: "1", ExecutionSeconds: 60}
}
