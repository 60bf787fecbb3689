package node

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/life"
	"fleet/node/lib/testcheck"
	"fleet/raftfsm/entry"
)

// TestAuditCost compares the proposal throughput of three voters with the audit trail and, at
// level 4, without. It uses real time, TLS and disks, and needs an idle machine:
//
//	FLEET_TEST_AUDIT_COST=21 go test ./node -run '^TestAuditCost$' -v
func TestAuditCost(t *testing.T) {
	rounds, _ := strconv.Atoi(os.Getenv("FLEET_TEST_AUDIT_COST"))
	if rounds < 1 {
		t.Skip("set FLEET_TEST_AUDIT_COST to a number of rounds, on an idle machine")
	}
	var fleets [2]*bubble
	for i, level := range []uint32{4, entry.AuditLevel} {
		b := newBubbleOf(t, 3, 0, bubbleOptions{levels: map[string]uint32{"n1": level, "n2": level, "n3": level}})
		defer func() {
			for _, n := range b.nodes {
				n.life.End(life.ErrStopped)
				<-n.Done()
			}
		}()
		b.net.SetLatency(0)
		b.wait(time.Minute, "the level is reached", func() bool { return b.nodes["n1"].StateMachine().Store().Features() == level })
		fleets[i] = b
	}
	serial := 0
	for _, operation := range []string{"PutTarget", "SendCommand"} {
		for _, callers := range []int{1, 64} {
			var rates [2][]float64
			var costs []float64
			for round := range rounds {
				for _, i := range []int{round % 2, 1 - round%2} {
					entries := make([]entry.Body, max(256, 16*callers))
					for n := range entries {
						serial++
						entries[n] = fleets[i].signedEntry(operation, serial)
					}
					began := time.Now()
					fleets[i].proposeAll(callers, entries)
					var flushing sync.WaitGroup
					for _, n := range fleets[i].nodes { // the files are part of the cost
						flushing.Go(func() {
							if err := n.member.Load().Trail().Flush(); err != nil {
								t.Error(err)
							}
						})
					}
					flushing.Wait()
					rates[i] = append(rates[i], float64(len(entries))/time.Since(began).Seconds())
				}
				costs = append(costs, 100*(1-rates[1][round]/rates[0][round]))
			}
			median := func(all []float64) float64 { return slices.Sorted(slices.Values(all))[rounds/2] }
			t.Logf("%s, %d callers: %.0f/s without audit, %.0f/s with; median cost %.1f%%", operation, callers, median(rates[0]), median(rates[1]), median(costs))
			if median(costs) >= 10 {
				t.Errorf("%s, %d callers: audit costs 10%% or more", operation, callers)
			}
		}
	}
}

// signedEntry returns a change that writes one line, or a command that matches no host and writes two.
func (b *bubble) signedEntry(operation string, serial int) entry.Body {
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
	testcheck.NoError(b.t, err)
	a := entry.Authority{Stamp: time.Now().UnixNano(), Request: body, Proof: identity.SignProof(b.cred.Key, identity.Proof{
		Fleet: b.cred.Fleet, Operator: b.cred.Operator, Key: b.cred.Key.Public().ID(), Operation: operation, Body: fleet.Sum(body),
		Nonce: [16]byte{byte(serial), byte(serial >> 8), byte(serial >> 16)}, NotAfter: time.Now().Add(5 * time.Minute).UnixNano(),
	})}
	if operation == "PutTarget" {
		return &entry.PutTarget{Authority: a}
	}
	a.ID = fmt.Sprintf("00000000-0000-4000-8000-%012x", serial)
	return &entry.SendCommand{Authority: a, Document: content, Version: "1", ExecutionSeconds: 60}
}
