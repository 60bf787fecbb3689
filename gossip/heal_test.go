package gossip

import (
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/testcheck"
)

// During a long partition, one side removes a host that is still running on the other. Once
// the partition heals and the other side learns of the removal, as it would from a heartbeat,
// membership must converge within a minute without that host.
func TestLongPartition(t *testing.T) {
	for _, cut := range []time.Duration{10 * time.Minute, 24 * time.Hour} {
		t.Run(cut.String(), func(t *testing.T) {
			if cut > time.Hour && os.Getenv("FLEET_SCALE") == "" {
				t.Skip("simulating a day takes 15 s; run make test-scale")
			}
			synctest.Test(t, func(t *testing.T) {
				s := newSim(t)
				const n, gone = 5, 5
				for i := 1; i <= n; i++ {
					s.seeds = append(s.seeds, seedOf(i))
				}
				removed := make([]bool, n) // whether each host knows of the removal
				rings := make([]*Ring, n)
				for i := range rings {
					rings[i] = s.start(i+1, func(c *Config) {
						c.Blocked = func(id fleet.NodeID) bool {
							s.mu.Lock()
							defer s.mu.Unlock()
							return removed[i] && id == nodeID(gone)
						}
						verify, shun := c.Verify, c.Blocked
						c.Verify = func(b []byte) (identity.NodeRecord, error) {
							r, err := verify(b)
							if err == nil && shun(r.Node) {
								err = fmt.Errorf("%s was removed", r.Node)
							}
							return r, err
						}
						c.Seeds = func() []Seed { return s.seeds } // a stale seed list that includes the removed host
					})
				}
				converged(t, rings)
				know := func(hosts ...int) {
					s.mu.Lock()
					for _, i := range hosts {
						removed[i-1] = true
					}
					s.mu.Unlock()
					for _, i := range hosts {
						rings[i-1].Recheck()
					}
				}
				for _, l := range []int{1, 2} {
					for _, r := range []int{3, 4, 5} {
						s.net.Cut(s.host(l), s.host(r))
					}
				}
				time.Sleep(cut / 2)
				know(1, 2)
				time.Sleep(cut / 2)
				if alive(rings[0]) != 2 || alive(rings[2]) != 3 {
					t.Errorf("during the partition, %d and %d are alive, want 2 and 3", alive(rings[0]), alive(rings[2]))
				}
				s.net.HealAll()
				one := func() bool {
					for _, r := range rings[:4] {
						for i := 1; i <= 4; i++ {
							if m, _ := find(r, i); m.State != Alive {
								return false
							}
						}
					}
					return true
				}
				back := func() {
					for _, r := range rings[:2] {
						if _, ok := find(r, gone); ok {
							t.Errorf("%s readmitted the removed host", r.cfg.Self)
						}
					}
				}
				took := eventually(t, time.Minute, "one ring", one)
				t.Logf("after a %s partition, converged within %s", cut, took)
				back()
				know(3, 4)
				for range 60 {
					time.Sleep(5 * time.Second)
					back()
				}
				if !one() {
					t.Error("membership did not stay converged")
				}
				for _, r := range rings[:4] {
					if _, ok := find(r, gone); ok {
						t.Errorf("%s has the removed host", r.cfg.Self)
					}
				}
			})
		})
	}
}

// One attacker sends each host a thousand packets per second: dead, suspect, left and moved
// claims about every member at the worst-case incarnations, plus old records and fake members.
// No healthy member may be lost for more than a minute, and the member tables must stay small.
func TestFlood(t *testing.T) {
	testcheck.Long(t)
	for name, member := range map[string]bool{"by a member": true, "from elsewhere with the key": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { flood(t, member) })
		})
	}
}

func flood(t *testing.T, member bool) {
	s := newSim(t)
	const n = 5
	const seconds = 20
	rings := s.ring(n)
	converged(t, rings)
	old := map[int][]byte{}
	for i := 1; i <= n; i++ {
		old[i] = s.records[i]
	}
	time.Sleep(time.Hour)
	for i := 1; i <= n; i++ {
		raw := s.record(i, nil)
		s.mu.Lock()
		s.records[i] = raw
		s.mu.Unlock()
		testcheck.NoError(t, rings[i-1].UpdateRecord())
	}
	// Gossip can miss a member, which then gets the record at its next state exchange.
	eventually(t, 5*time.Minute, "everybody has the new records", func() bool {
		for _, r := range rings {
			for j := 1; j <= n; j++ {
				if m, _ := find(r, j); m.State != Alive || m.Epoch != mustParse(t, s.records[j]).Epoch {
					return false
				}
			}
		}
		return true
	})
	a := s.attacker(t)
	known := n
	if member {
		known++
		a.send(encode(t, msgAlive, aliveAt(evil, hostAddr(evil), 1, s.record(evil, nil))), everybody(n)...)
		time.Sleep(time.Second)
	}
	stranger := identity.KeyFromSeed([32]byte{66})
	ghost := mustParse(t, s.records[1])
	ghost.Node = nodeID(7777)
	forged, err := identity.SignNodeRecord(stranger, ghost)
	testcheck.NoError(t, err)
	most, lost := 0, 0
	for i := range seconds * 1000 {
		who := i%n + 1
		name := string(nodeID(who))
		inc := []uint32{endOfRange, maxAccused - uint32(i), uint32(i), maxAccused}[i/7%4]
		var message []byte
		switch i % 5 {
		case 0:
			message = encode(t, msgDead, accusation{inc, name, string(nodeID(evil))})
		case 1:
			message = encode(t, msgSuspect, accusation{inc, name, string(nodeID(evil))})
		case 2:
			message = encode(t, msgDead, accusation{inc, name, name})
		case 3:
			message = encode(t, msgAlive, aliveAt(who, hostAddr(999), inc, old[who]))
		case 4:
			message = encode(t, msgAlive, aliveAt(10000+i, hostAddr(1), 1, forged))
		}
		a.send(message, everybody(n)...)
		time.Sleep(time.Millisecond)
		if i%500 != 0 {
			continue
		}
		for _, r := range rings {
			r.members.mu.Lock()
			most = max(most, len(r.members.rows), len(r.members.hosts))
			r.members.mu.Unlock()
			for j := 1; j <= n; j++ {
				if m, _ := find(r, j); m.State != Alive {
					lost++
				}
			}
		}
	}
	if most > known {
		t.Errorf("%d members were stored, but only %d exist", most, known)
	}
	took := eventually(t, time.Minute, "all are back", func() bool {
		for _, r := range rings {
			for j := 1; j <= n; j++ {
				if m, _ := find(r, j); m.State != Alive {
					return false
				}
			}
		}
		return true
	})
	st := rings[0].Stats()
	t.Logf("a member was missing in %d of %d samples; recovered %s after the flood; first host's stats: %+v", lost, seconds*2*n*n, took, st)
	if st.ClaimsRefused == 0 || st.RecordsRefused == 0 || st.PacketsOver < seconds*500 {
		t.Errorf("some rejections were not counted: %+v", st)
	}
	if offenders := rings[0].Offenders(); member != (len(offenders) == 1 && offenders[0].Node == nodeID(evil)) {
		t.Errorf("unexpected offenders: %v", offenders)
	}
	for i, r := range rings {
		for j := 1; j <= n; j++ {
			if m, _ := find(r, j); m.Addr != hostAddr(j) || m.Epoch != mustParse(t, s.records[j]).Epoch {
				t.Errorf("host %d sees %d at %s with the record of %d", i+1, j, m.Addr, m.Epoch)
			}
		}
	}
}
