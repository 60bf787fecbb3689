package agentcmd

// This file formats the output of "fleet status".

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/nodeset"
)

func writeStatusText(env *cmdenv.Env, w io.Writer, s statusResult) {
	if s.Host != nil {
		writeHostStatus(w, s.Host)
		env.WarningLines(s.Host.Warnings)
	}
	if s.Fleet == nil {
		return
	}

	if s.Host != nil {
		fmt.Fprintln(w)
	}
	writeFleetStatus(w, s.Fleet)
	if s.Attention != nil && s.Attention.Err == nil {
		return // that list includes the fleet's warnings
	}

	// Do not repeat the warnings that were printed for the host.
	var warnings []fleet.Warning
	for _, warning := range s.Fleet.Warnings {
		if s.Host == nil || !slices.Contains(s.Host.Warnings, warning) {
			warnings = append(warnings, warning)
		}
	}
	env.WarningLines(warnings)
	if len(s.Fleet.Silenced) > 0 {
		env.Notes([]string{display.Count(len(s.Fleet.Silenced), "warning") + " silenced; see: fleet warning ls"})
	}
}

// writeHostStatus writes the local agent's status.
func writeHostStatus(w io.Writer, h *fleet.LocalStatus) {
	lastContact := "never"
	if h.HeartbeatAge >= 0 { // negative until a voter has responded
		age := time.Duration(h.HeartbeatAge * float64(time.Second))
		lastContact = display.Short(age) + " ago"
	}
	quorum := "unreachable; last response " + lastContact
	if h.QuorumReachable {
		quorum = "reachable, last response " + lastContact
	}

	display.WriteProperties(w,
		"host", h.Name+"  "+string(h.InstanceId),
		"fleet", h.FleetName+"  "+string(h.FleetId),
		"role", h.Role,
		"address", strings.TrimSpace(h.Address+"  "+display.ReachText(h.Reach, "")),
		"quorum", quorum,
		"gossip", fmt.Sprintf("%d online", h.RingAlive),
		"running", fmt.Sprint(h.OpenInvocations),
		"commands", "tracked by "+h.Containment,
		"data", h.DataDir,
		"disk", diskText(h.Disk),
		"version", h.Version,
		"fingerprint", h.Candidate)
}

// nodeCountsText returns the number of hosts in total and by status, and names those in f.Unheard.
func nodeCountsText(f *fleet.GetStatusResult) string {
	var countsByState []string
	for _, state := range []string{fleet.PingOnline, fleet.PingConnectionLost, fleet.PingUnknown} {
		if n := f.PingStatus[state]; n > 0 {
			countsByState = append(countsByState, fmt.Sprintf("%d %s", n, state))
		}
	}
	nodes := fmt.Sprint(f.Nodes)
	if len(countsByState) > 0 {
		nodes += "  " + strings.Join(countsByState, ", ")
	}
	if len(f.Unheard) > 0 {
		nodes += ": " + nodeset.Fold(f.Unheard)
	}
	return nodes
}

// heldHostsText says who keeps each host out of service.
func heldHostsText(holds map[string][]fleet.Hold) string {
	var hosts []string
	for _, name := range slices.SortedFunc(maps.Keys(holds), nodeset.Compare) {
		hosts = append(hosts, name+" by "+strings.Join(operator.Map(holds[name], fleet.Hold.String), ", "))
	}
	return strings.Join(hosts, "; ")
}

func writeFleetStatus(w io.Writer, f *fleet.GetStatusResult) {
	quorum := fmt.Sprintf("%d of %d voters reachable; commands need %s", f.Reachable, f.Voters, display.Count(f.Threshold, "signature"))

	display.WriteProperties(w,
		"fleet", f.Name+"  "+string(f.FleetId),
		"nodes", nodeCountsText(f),
		"drained", heldHostsText(f.Holds),
		"quorum", quorum,
		"leader", cmdenv.FirstOf(f.LeaderName, string(f.Leader), "none"),
		"commands", fmt.Sprintf("%d running", f.OpenCommands),
		"voters", fmt.Sprintf("revision %d of the signed list", f.TrustVersion),
		"features", fmt.Sprintf("level %d", f.FeatureLevel),
		"backups", lastBackups(f.Backups))
}

// diskText describes a host's disk usage.
func diskText(d fleet.DiskState) string {
	if d.Budget == 0 {
		return "" // an agent of another version may not report disk usage
	}
	text := fmt.Sprintf("%s of %s used", display.Size(uint64(d.Used)), display.Size(uint64(d.Budget)))
	if d.Total > 0 {
		text += ", " + display.Size(uint64(d.Free)) + " free on the file system"
	}
	return text
}

// lastBackups summarizes the latest backup of each schedule in one line.
func lastBackups(all []fleet.BackupScheduleView) string {
	var text []string
	for _, s := range all {
		last, healthy := display.LastBackup(s)
		when := cmdenv.FirstOf(display.Date(last), "none yet")
		text = append(text, fmt.Sprintf("%s %s, healthy on %s", s.Name, when, healthy))
	}
	return strings.Join(text, "; ")
}
