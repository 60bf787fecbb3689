package quorum

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A follower learns the commit index immediately, even if no entry follows or its disk is
// slower than the others.
func TestFollowersAreNotifiedOfCommits(t *testing.T) {
	simulate(t, "", func(t *testing.T) {
		c := newCluster(t, 3)
		c.tune = func(_ *member, rc *raft.Config) { rc.CommitTimeout = time.Minute }
		for i, m := range c.nodes {
			m.close(time.Minute)
			if i == 2 {
				m.logs = &delayedDisk{LogStore: m.mem, StableStore: m.mem, delay: 20 * time.Millisecond}
			}
		}
		for _, m := range c.nodes {
			m.start()
		}
		c.leader()
		time.Sleep(time.Second) // wait until the slow follower has the term's first entries

		for i := range 20 {
			key := fmt.Sprint("k", i)
			c.propose(key, i)
			time.Sleep(60 * time.Millisecond)
			for _, m := range c.nodes {
				if got := m.fsm.get(key); got != fmt.Sprint(i) {
					t.Errorf("%s has %q for %s 60ms after it was committed, want %d", m.id, got, key, i)
				}
			}
			time.Sleep(time.Second)
		}
	})
}
