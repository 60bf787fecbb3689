// Package patchwire holds what clients and hosts agree on about a patch run: the position of each
// command in it, the peers that pass on packages, and the outcomes of hosts.
package patchwire

import (
	"cmp"
	"fmt"
	"strings"

	"fleet/node/fleet"
)

// Peer is an entry of the parameter Via: "NAME=ID", or an ID. The name is only for messages.
type Peer string

// MaxPeers limits the parameter Via.
const MaxPeers = 8

// ID returns the peer's node ID.
func (p Peer) ID() fleet.NodeID {
	if _, id, named := strings.Cut(string(p), "="); named {
		return fleet.NodeID(id)
	}
	return fleet.NodeID(p)
}

// String returns the peer's name.
func (p Peer) String() string {
	name, _, _ := strings.Cut(string(p), "=")
	return name
}

// Outcomes lists the outcomes of hosts, the worst first.
var Outcomes = []string{
	fleet.PatchFailed,
	fleet.PatchUnknown,
	fleet.PatchOffline,
	fleet.PatchNotStarted,
	fleet.PatchIncomplete,
	fleet.PatchWaiting,
	fleet.PatchRunning,
	fleet.PatchSuccess,
}

// Tally returns a text such as "1 failed, 4 succeeded".
func Tally(count func(outcome string) int) string {
	words := map[string]string{
		fleet.PatchNotStarted: "not started",
		fleet.PatchIncomplete: "not fully patched",
		fleet.PatchSuccess:    "succeeded",
	}

	var parts []string
	for _, outcome := range Outcomes {
		if n := count(outcome); n > 0 {
			parts = append(parts, fmt.Sprint(n, " ", cmp.Or(words[outcome], strings.ToLower(outcome))))
		}
	}
	return strings.Join(parts, ", ")
}
