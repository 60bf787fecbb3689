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

// Voters tracks whether each voter responded to this host's last heartbeat, and which version
// it runs. The zero value is ready to use.
type Voters struct {
	mu   sync.Mutex // guards rows
	rows map[fleet.NodeID]voterStatus
}

type voterStatus struct {
	failingSince time.Time // start of the current run of failures; zero after a success
	lastAttempt  time.Time
	version      string    // "" while it is not known
	versionAt    time.Time // when it last reported its version
}

func (v *Voters) change(voter fleet.NodeID, f func(*voterStatus)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.rows == nil {
		v.rows = map[fleet.NodeID]voterStatus{}
	}
	row := v.rows[voter]
	f(&row)
	v.rows[voter] = row
}

// Note records the result of a heartbeat.
func (v *Voters) Note(voter fleet.NodeID, now time.Time, err error) {
	v.change(voter, func(r *voterStatus) {
		r.lastAttempt = now
		switch {
		case err == nil:
			r.failingSince = time.Time{}
		case r.failingSince.IsZero():
			r.failingSince = now
		}
	})
}

// RecordVersion records the version that a voter reported at now.
func (v *Voters) RecordVersion(voter fleet.NodeID, version string, now time.Time) {
	if version != "" {
		v.change(voter, func(r *voterStatus) {
			r.version = version
			r.versionAt = now
		})
	}
}

// pruneAndCopy drops former voters and returns a copy of the remaining rows.
func (v *Voters) pruneAndCopy(voters []fleet.NodeID) map[fleet.NodeID]voterStatus {
	v.mu.Lock()
	defer v.mu.Unlock()
	maps.DeleteFunc(v.rows, func(id fleet.NodeID, _ voterStatus) bool { return !slices.Contains(voters, id) })
	return maps.Clone(v.rows)
}

// Answering returns how many of the voters responded to their last heartbeat.
func (v *Voters) Answering(voters []fleet.NodeID) (n int) {
	for _, row := range v.pruneAndCopy(voters) {
		if !row.lastAttempt.IsZero() && row.failingSince.IsZero() {
			n++
		}
	}
	return n
}

// unreached reports whether the voter counts as unreachable. A single failed heartbeat is not
// enough, because the voter or this host may be starting up.
func (s voterStatus) unreached(now time.Time, interval time.Duration) bool {
	if s.failingSince.IsZero() {
		return false
	}

	// Heartbeats are about one interval apart, so attempts within half of that count as one round.
	repeated := s.lastAttempt.Sub(s.failingSince) >= interval/2
	recent := now.Sub(s.lastAttempt) < failureTTLBeats*interval
	return repeated && recent
}

// failureTTLBeats is how many heartbeat intervals a failure counts for. A host contacts only two
// voters while those respond, so it may never see that a third one has recovered.
const failureTTLBeats = 4

// Warnings reports unreachable voters and version skew. name and addressOf resolve a voter's
// name and address. mine is this host's version, and interval is the time between heartbeats.
// restored means that the fleet has been restored or recovered.
func (v *Voters) Warnings(voters []fleet.NodeID, restored bool, name, addressOf func(fleet.NodeID) string,
	mine string, now time.Time, interval time.Duration) []fleet.Warning {
	rows := v.pruneAndCopy(voters)

	// Only versions from the latest round of heartbeats count. A round asks two voters,
	// so the others may have been upgraded since they last answered.
	var latest time.Time
	for _, row := range rows {
		if row.versionAt.After(latest) {
			latest = row.versionAt
		}
	}

	var unreached, versions []string
	byName := func(a, b fleet.NodeID) int { return cmp.Compare(name(a), name(b)) }
	for _, id := range slices.SortedFunc(maps.Keys(rows), byName) {
		row := rows[id]
		if row.unreached(now, interval) {
			unreached = append(unreached, strings.TrimSpace(name(id)+" "+addressOf(id)))
		}
		inLatestRound := latest.Sub(row.versionAt) <= interval/2
		if row.version != "" && inLatestRound && !slices.Contains(versions, row.version) {
			versions = append(versions, row.version)
		}
	}
	return slices.Concat(unreachableWarning(unreached, len(voters), restored), skewWarning(mine, versions))
}

func unreachableWarning(unreached []string, voters int, restored bool) []fleet.Warning {
	if len(unreached) == 0 {
		return nil
	}

	// If this host joined after the backup, none of the restored voters knows it. That needs
	// a different remedy.
	kind := warning.VotersUnreachable
	if restored && len(unreached) == voters {
		kind = warning.RestoredVotersUnreachable
	}
	return []fleet.Warning{kind.With(len(unreached), voters, strings.Join(unreached, ", "))}
}

func skewWarning(mine string, voters []string) []fleet.Warning {
	allMatch := len(voters) == 1 && voters[0] == mine
	if len(voters) == 0 || allMatch {
		return nil
	}
	return []fleet.Warning{warning.VersionSkew.With(mine, strings.Join(voters, " and "), skewRemedy(mine, voters))}
}

// skewRemedy names the side to upgrade, if the versions have release numbers that differ.
func skewRemedy(mine string, voters []string) string {
	own := releaseNumber(mine)
	var newerVoter, olderVoter bool
	for _, version := range voters {
		other := releaseNumber(version)
		if own == nil || other == nil {
			continue
		}
		switch order := slices.Compare(other, own); {
		case order > 0:
			newerVoter = true
		case order < 0:
			olderVoter = true
		}
	}

	switch {
	case newerVoter:
		return "upgrade this host: fleet upgrade --help"
	case olderVoter:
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
