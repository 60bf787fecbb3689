package roster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"fleet/node/fleet"
	"fleet/node/spec/warning"
)

// Voters are what this host's heartbeats say of each voter: whether it answered
// the last one, and which version it runs. The zero value is empty.
type Voters struct {
	mu   sync.Mutex // guards rows
	rows map[fleet.NodeID]voterHeard
}

type voterHeard struct {
	failed  time.Time // since when it has not answered; zero when it did
	at      time.Time // of the last try
	version string    // "" while it is not known
	told    time.Time // when it last reported its version
}

func (t *Voters) change(voter fleet.NodeID, f func(*voterHeard)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rows == nil {
		t.rows = map[fleet.NodeID]voterHeard{}
	}
	row := t.rows[voter]
	f(&row)
	t.rows[voter] = row
}

// Note records the end of one heartbeat.
func (t *Voters) Note(voter fleet.NodeID, now time.Time, err error) {
	t.change(voter, func(r *voterHeard) {
		r.at = now
		switch {
		case err == nil:
			r.failed = time.Time{}
		case r.failed.IsZero():
			r.failed = now
		}
	})
}

// Runs records the version that a voter reported at now.
func (t *Voters) Runs(voter fleet.NodeID, version string, now time.Time) {
	if version != "" {
		t.change(voter, func(r *voterHeard) { r.version, r.told = version, now })
	}
}

// of gives the rows of hosts that vote now.
func (t *Voters) of(voters []fleet.NodeID) map[fleet.NodeID]voterHeard {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.rows, func(id fleet.NodeID, _ voterHeard) bool { return !slices.Contains(voters, id) })
	return maps.Clone(t.rows)
}

// Answering is how many of voters answered the last heartbeat.
func (t *Voters) Answering(voters []fleet.NodeID) (n int) {
	for _, row := range t.of(voters) {
		if !row.at.IsZero() && row.failed.IsZero() {
			n++
		}
	}
	return n
}

// unreached decides at now whether the voter counts as not reached. One
// heartbeat that failed is no news: a voter, this host too, may just be starting.
func (r voterHeard) unreached(now time.Time, interval time.Duration) bool {
	return !r.failed.IsZero() && r.at.Sub(r.failed) >= interval/2 && now.Sub(r.at) < heardFresh*interval
}

// heardFresh is for how long a heartbeat that was not answered counts, in
// heartbeats: a voter in second place is not asked again while others answer.
const heardFresh = 4

// Warnings says which of voters this host cannot reach, and whether it runs another
// version than they do. They are told by name; where says at which address.
func (t *Voters) Warnings(voters []fleet.NodeID, name, where func(fleet.NodeID) string, mine string, now time.Time, interval time.Duration) []fleet.Warning {
	rows := t.of(voters)
	// Only versions from the latest round of heartbeats count. A round asks two voters,
	// so the others may have been upgraded since they last answered.
	var latest time.Time
	for _, row := range rows {
		if row.told.After(latest) {
			latest = row.told
		}
	}
	var unreached, versions []string
	for _, id := range slices.SortedFunc(maps.Keys(rows), func(a, b fleet.NodeID) int { return cmp.Compare(name(a), name(b)) }) {
		row := rows[id]
		if row.unreached(now, interval) {
			unreached = append(unreached, strings.TrimSpace(name(id)+" "+where(id)))
		}
		if row.version != "" && latest.Sub(row.told) <= interval/2 && !slices.Contains(versions, row.version) {
			versions = append(versions, row.version)
		}
	}
	return slices.Concat(unreachableWarning(unreached, len(voters)), skewWarning(mine, versions))
}

func unreachableWarning(unreached []string, voters int) []fleet.Warning {
	if len(unreached) == 0 {
		return nil
	}
	return []fleet.Warning{warning.VotersUnreachable.With(len(unreached), voters, strings.Join(unreached, ", "))}
}

func skewWarning(mine string, voters []string) []fleet.Warning {
	if len(voters) == 0 || len(voters) == 1 && voters[0] == mine {
		return nil
	}
	return []fleet.Warning{warning.VersionSkew.With(mine, strings.Join(voters, " and "), skewRemedy(mine, voters))}
}

// skewRemedy names the side to upgrade, if the versions have release numbers that differ.
func skewRemedy(mine string, voters []string) string {
	own := releaseNumber(mine)
	differs := func(sign int) bool {
		return slices.ContainsFunc(voters, func(v string) bool {
			other := releaseNumber(v)
			return own != nil && other != nil && slices.Compare(other, own) == sign
		})
	}
	switch {
	case differs(+1):
		return "upgrade this host: fleet upgrade --help"
	case differs(-1):
		return "upgrade the voters: fleet upgrade --help"
	}
	return "upgrade the hosts that run the older version: fleet node ls lists versions, fleet upgrade installs one"
}

// releaseNumber parses the start of a version such as v1.2.3. It returns nil for a
// version that has no order, such as a commit hash.
func releaseNumber(version string) []int {
	n := make([]int, 3)
	if _, err := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d.%d", &n[0], &n[1], &n[2]); err != nil {
		return nil
	}
	return n
}
