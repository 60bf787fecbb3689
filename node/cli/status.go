package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cluster/enrol"
	"fleet/node/fleet"
	"fleet/node/operator/voters"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/warning"
	"fleet/node/system/config"
	"fleet/node/trust/ops"
)

func (e *env) statusCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "status", Category: categoryDaily, Usage: "show the status of this host and the fleet",
		Description: `Show this host, if its agent is running, and the fleet, if you have a credential.
Warnings and their remedies are printed to stderr.

--check prints one line for monitoring systems such as Nagios. It exits with 0 if
healthy, 1 if losing one more voter would lose the quorum, 2 if there is no quorum or
this host's agent is down, and 3 if there is no agent or credential to check with.

Examples:
  fleet status
  fleet status --check` + requestExits,
		Flags: flags([]cli.Flag{&cli.BoolFlag{Name: "check", Usage: "print one line and use monitoring exit codes"}}, outputFlag(), staleFlag(), socketFlag(), clientFlags(), timeoutFlag()),
	}, 0, 0, formChecked(e.status))
}

// statusResult is what status prints as JSON; a part that there is not is null.
type statusResult struct {
	Host  *fleet.LocalStatus     `json:"Host"`
	Fleet *fleet.GetStatusResult `json:"Fleet"`
}

func (e *env) status(c *cli.Context) error {
	if c.Bool("check") {
		return e.check(c)
	}
	var s statusResult
	local, localErr := e.local(c).Status(c.Context)
	var left error // what the data directory says of a host that has no agent any more
	if localErr == nil {
		s.Host = local
	} else if _, left = e.leftHere(); left != nil {
		localErr = left
	}
	if enrol.IsCopy(left) {
		return left
	}
	if s.Host != nil && s.Host.Version != e.version {
		defer e.warningLines(e.binaryWarnings(c.Context, s.Host))
	}
	dead := left == nil && fleet.KindOf(localErr) == fleet.Unavailable && e.enrolledHere()
	api, err := e.connect(c)
	if err == nil {
		defer api.Close()
		s.Fleet, err = voters.Status(c.Context, api)
	}
	if err == nil {
		e.noteHidden(c, api)
	}
	switch {
	case s.Host == nil && isNoCredential(err):
		return localErr
	case s.Host == nil && s.Fleet == nil && err != nil:
		return err
	}
	var names []string
	switch {
	case s.Fleet != nil:
		names = []string{s.Fleet.Name}
	case s.Host != nil:
		names = []string{s.Host.FleetName}
	}
	alone := s.Host != nil && !s.Host.QuorumReachable
	// A host that was removed does not reach the quorum because of that.
	if alone && !slices.ContainsFunc(s.Host.Warnings, func(w fleet.Warning) bool { return w.Code == warning.NoQuorum.Code || w.Code == warning.Removed.Code }) {
		s.Host.Warnings = append(s.Host.Warnings, warning.QuorumUnreachable.With())
	}
	printErr := e.print(c, result{value: s, names: names, table: func(w io.Writer) {
		e.statusText(w, s)
		if f := s.Fleet; f != nil && f.OnlyAdmin != "" && e.store().FirstTime("only-admin-"+string(f.FleetId)) {
			fmt.Fprintf(e.err, "advice   %s is the only administrator; add another in case that key is lost: fleet operator add NAME --admin --key PUBLICKEY\n",
				escapeCell(string(f.OnlyAdmin)))
		}
	}})
	if left != nil {
		e.warningLines([]fleet.Warning{warning.Left.With(left, fleet.HintOf(left))})
	}
	switch {
	case printErr != nil:
		return printErr
	case err != nil && !isNoCredential(err):
		return err
	case dead: // the fleet is well, and this host is not in it
		return localErr
	case alone:
		return exitError(ExitNoQuorum)
	}
	return nil
}

// Exit codes of --check, which are Nagios'.
var checkCodes = map[string]int{fleet.HealthOK: 0, fleet.HealthWarning: 1, fleet.HealthCritical: 2, healthUnknown: 3}

const (
	healthUnknown = "UNKNOWN"
	checkTime     = 8 * time.Second // monitoring waits for ten
)

// check says in one line whether the fleet can decide: as this host's agent sees
// it, or else a voter that the credential names.
func (e *env) check(c *cli.Context) error {
	ctx, cancel := context.WithTimeout(c.Context, checkTime)
	defer cancel()
	c.Context = ctx
	h, err := e.local(c).Health(ctx)
	switch {
	case err == nil:
	case fleet.KindOf(err) == fleet.Unavailable && e.enrolledHere():
		if _, left := e.leftHere(); enrol.IsCopy(left) {
			err = left
		}
		h = &fleet.Health{Status: fleet.HealthCritical, Message: err.Error()}
	default:
		h = e.remoteHealth(c, err)
	}
	h.Message = strings.Join(strings.Fields(h.Message), " ") // errors can have lines
	if err := e.print(c, result{value: h, names: []string{h.Status}, table: func(w io.Writer) {
		fmt.Fprintf(w, "%s: %s\n", h.Status, escapeCell(h.Message))
	}}); err != nil {
		return err
	}
	if code := checkCodes[h.Status]; code != 0 {
		return exitError(code)
	}
	return nil
}

// enrolledHere reports whether this host is to run an agent: it has a data
// directory, into which others may not look.
func (e *env) enrolledHere() bool {
	cfg, err := config.Load(config.Sources{File: firstOf(e.getenv("FLEET_CONFIG"), config.DefaultFile), Getenv: e.getenv})
	if err != nil {
		return true // who configured an agent has one
	}
	_, err = os.Stat(cfg.DataDir)
	return err == nil
}

// remoteHealth asks a voter, since no agent could be asked, for this reason.
func (e *env) remoteHealth(c *cli.Context, reason error) *fleet.Health {
	api, err := e.connect(c)
	if isNoCredential(err) {
		return &fleet.Health{Status: healthUnknown, Message: reason.Error() + ", and there is no credential to ask a voter with"}
	}
	if err != nil {
		return &fleet.Health{Status: fleet.HealthCritical, Message: err.Error()}
	}
	defer api.Close()
	var s fleet.GetStatusResult
	if err := ops.GetStatus.CallStale(c.Context, api, fleet.GetStatusRequest{}, &s); err != nil {
		return &fleet.Health{Status: fleet.HealthCritical, Message: err.Error()}
	}
	h := fleet.HealthOf(s.Voters, s.Reachable, s.Leader != "")
	return &h
}

func (e *env) statusText(w io.Writer, s statusResult) {
	if h := s.Host; h != nil {
		heard := "never"
		if h.HeartbeatAge >= 0 {
			heard = short(time.Duration(h.HeartbeatAge*float64(time.Second))) + " ago"
		}
		quorum := "not reached; last answer " + heard
		if h.QuorumReachable {
			quorum = "reached, last answer " + heard
		}
		properties(w, "host", h.Name+"  "+string(h.InstanceId), "fleet", h.FleetName+"  "+string(h.FleetId), "role", h.Role,
			"address", strings.TrimSpace(h.Address+"  "+reachText(h.Reach, "")),
			"quorum", quorum, "ring", fmt.Sprintf("%d alive", h.RingAlive), "running", fmt.Sprint(h.OpenInvocations), "containment", h.Containment,
			"data", h.DataDir, "disk", diskText(h.Disk), "version", h.Version, "fingerprint", h.Candidate)
		e.warningLines(h.Warnings)
	}
	if s.Host != nil && s.Fleet != nil {
		fmt.Fprintln(w)
	}
	if f := s.Fleet; f != nil {
		var by []string
		for _, state := range []string{fleet.PingOnline, fleet.PingConnectionLost, fleet.PingUnknown} {
			if n := f.PingStatus[state]; n > 0 {
				by = append(by, fmt.Sprintf("%d %s", n, state))
			}
		}
		nodes := fmt.Sprint(f.Nodes)
		if len(by) > 0 {
			nodes += "  " + strings.Join(by, ", ")
		}
		if len(f.Unheard) > 0 {
			nodes += ": " + nodeset.Fold(f.Unheard)
		}
		properties(w, "fleet", f.Name+"  "+string(f.FleetId), "nodes", nodes,
			"quorum", fmt.Sprintf("%d of %d voters answer, %d sign a ticket", f.Reachable, f.Voters, f.Threshold),
			"leader", firstOf(f.LeaderName, string(f.Leader), "none"), "commands", fmt.Sprintf("%d running", f.OpenCommands),
			"trust", fmt.Sprintf("version %d", f.TrustVersion), "features", fmt.Sprintf("level %d", f.FeatureLevel), "backups", lastBackups(f.Backups))
		var warnings []fleet.Warning
		for _, warning := range f.Warnings {
			if s.Host == nil || !slices.Contains(s.Host.Warnings, warning) {
				warnings = append(warnings, warning)
			}
		}
		e.warningLines(warnings)
	}
}

// diskText is what a host's data takes of its disk.
func diskText(d fleet.DiskState) string {
	if d.Budget == 0 {
		return "" // an agent of another version
	}
	text := fmt.Sprintf("%s of %s used", size(uint64(d.Used)), size(uint64(d.Budget)))
	if d.Total > 0 {
		text += ", " + size(uint64(d.Free)) + " free on the file system"
	}
	return text
}
