package statewriter

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"fleet/node/fleet"
	"fleet/node/identity"
)

// TestSteps checks the order of voter changes, and that those that would lose quorum midway
// are rejected.
func TestSteps(t *testing.T) {
	for _, tc := range []struct {
		now, next, offline string // one letter per host
		want               string
		refused            bool
	}{
		{"a", "abc", "", "+b +c", false},
		{"abc", "abd", "", "+d -c", false},
		{"abc", "abd", "c", "+d -c", false},
		{"abc", "abc", "b", "", false},
		{"abc", "a", "", "-b -c", false},
		{"abc", "a", "c", "-c -b", false}, // removing c needs b's vote
		{"abc", "c", "c", "-a -b", true},
		{"abcde", "abc", "de", "-d -e", false},
		{"abcde", "abc", "bc", "-d -e", true},
		{"abcde", "abc", "c", "-d -e", false},
		{"abcde", "abcdf", "de", "+f -e", false},
		{"abc", "abcde", "c", "+d +e", false},
		{"abc", "ade", "b", "+d +e -b -c", false},
		{"abc", "abd", "ab", "+d -c", true},
	} {
		t.Run(tc.now+" to "+tc.next+" without "+tc.offline, func(t *testing.T) {
			var now []fleet.NodeID
			reachable := map[fleet.NodeID]bool{}
			for _, r := range tc.now + tc.next {
				reachable[fleet.NodeID(r)] = !strings.ContainsRune(tc.offline, r)
			}
			for _, r := range tc.now {
				now = append(now, fleet.NodeID(r))
			}
			next := &identity.Trust{}
			for _, r := range tc.next {
				next.Voters = append(next.Voters, identity.TrustVoter{Node: fleet.NodeID(r)})
			}

			all, err := orderVoterChanges(now, next, reachable)
			var got []string
			for _, s := range all {
				got = append(got, fmt.Sprintf("%c%s", map[bool]rune{true: '+', false: '-'}[s.add], s.node))
			}
			if strings.Join(got, " ") != tc.want || (err != nil) != tc.refused {
				t.Errorf("got %v, %v; want %s, refused %v", got, err, tc.want, tc.refused)
			}

			// The steps must end with exactly the new voters.
			for _, s := range all {
				if s.add {
					now = append(now, s.node)
				} else {
					now = slices.DeleteFunc(now, func(id fleet.NodeID) bool { return id == s.node })
				}
			}
			slices.Sort(now)
			if want := next.VoterIDs(); !slices.Equal(now, want) {
				t.Errorf("the steps end with the voters %v, want %v", now, want)
			}
		})
	}
}
