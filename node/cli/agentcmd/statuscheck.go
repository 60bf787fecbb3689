package agentcmd

// This file implements "fleet status --check", which gives a monitoring system one line and an exit
// code. It asks the agent on this machine if there is one, and otherwise a voter.

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator/attention"
	"fleet/node/operator/standing"
	"fleet/node/trust/ops"
)

// checkCodes are the exit codes of --check, which follow the Nagios convention.
var checkCodes = map[string]int{fleet.HealthOK: 0, fleet.HealthWarning: 1, fleet.HealthCritical: 2, healthUnknown: 3}

const (
	healthUnknown = attention.StatusUnknown
	checkTimeout  = 8 * time.Second // below the usual 10s timeout of monitoring systems
	leaderWait    = 3 * time.Second // enough for an election, or for a voter that has just started
)

// runHealthCheck prints one line that reports whether the fleet has a quorum.
func runHealthCheck(env *cmdenv.Env, c *cli.Context) error {
	ctx, cancel := context.WithTimeout(c.Context, checkTimeout)
	defer cancel()
	c.Context = ctx

	h := settledHealth(ctx, func() *fleet.Health { return readHealth(env, c) })
	hasQuorum := h.Status == fleet.HealthOK || h.Status == fleet.HealthWarning
	if opt.Strict.Get(c) && hasQuorum {
		applyWarnings(env, c, h)
	}

	h.Message = strings.Join(strings.Fields(h.Message), " ") // errors can span several lines
	if hasQuorum && !isDiscarded(env.Out) {
		defer noteLimits(env, c)
	}
	return printCheck(env, c, h, h.Status, h.Message)
}

// settledHealth calls read again for a moment if most voters answer, but none is known to lead.
func settledHealth(ctx context.Context, read func() *fleet.Health) *fleet.Health {
	end := time.Now().Add(leaderWait)
	for {
		h := read()
		hasLeader := slices.ContainsFunc(h.Members, func(m fleet.QuorumMember) bool { return m.Leader })
		lacksOnlyLeader := h.Status == fleet.HealthCritical && h.Answering > h.Voters/2 && !hasLeader
		if !lacksOnlyLeader || time.Now().After(end) || !sleep.For(ctx, leaderWait/10) {
			return h
		}
	}
}

// noteLimits says what the check leaves out. The note goes to stderr, because programs match the line.
func noteLimits(env *cmdenv.Env, c *cli.Context) {
	leftOut := "offline hosts, runs, associations, patches and rules"
	if !opt.Strict.Get(c) {
		leftOut = "warnings, " + leftOut
	}
	env.Notes([]string{"this check leaves out " + leftOut + "; to include them, add --full"})
}

// isDiscarded reports whether output goes to the null device. Nobody then reads the line that a note would
// qualify, and cron would mail the note after every run.
func isDiscarded(out io.Writer) bool {
	if results, ok := out.(*cmdenv.Results); ok {
		out = results.W
	}
	file, isFile := out.(*os.File)
	if !isFile {
		return false
	}
	info, err := file.Stat()
	null, nullErr := os.Stat(os.DevNull)
	return err == nil && nullErr == nil && os.SameFile(info, null)
}

// printCheck prints the line of a check, or its value in another format. It returns the exit code for status.
func printCheck(env *cmdenv.Env, c *cli.Context, value any, status, message string) error {
	err := env.Print(c, cmdenv.Result{Value: value, Names: []string{status}, Table: func(w io.Writer) {
		fmt.Fprintf(w, "%s: %s\n", status, display.EscapeCell(message))
	}})
	if err != nil {
		return err
	}
	if code := checkCodes[status]; code != 0 {
		return cmdenv.ExitError(code)
	}
	return nil
}

// applyWarnings lowers the status in h if there are warnings, or if they cannot be read.
func applyWarnings(env *cmdenv.Env, c *cli.Context, h *fleet.Health) {
	warnings, err := allWarnings(env, c)
	if err != nil {
		h.Status = healthUnknown
		h.Message += "; cannot read the warnings: " + err.Error()
		return
	}
	*h = h.Strict(warnings)
}

// readHealth asks the local agent, or else a voter from the credential. On an enrolled host, a
// stopped agent is critical whatever the voters report.
func readHealth(env *cmdenv.Env, c *cli.Context) *fleet.Health {
	h, err := env.Local(c).Health(c.Context)
	if err == nil {
		return h
	}

	agentDown := fleet.KindOf(err) == fleet.Unavailable && env.EnrolledHere(c.Context)
	if !agentDown {
		return remoteHealth(env, c, err)
	}
	if _, notMemberErr := checkNotLeft(env); enrollment.IsCopy(notMemberErr) { // this machine is a clone
		return &fleet.Health{Status: fleet.HealthCritical, Message: notMemberErr.Error()}
	}
	return &fleet.Health{Status: fleet.HealthCritical, Message: err.Error()}
}

// remoteHealth queries a voter. reason is why the local agent could not be queried.
func remoteHealth(env *cmdenv.Env, c *cli.Context, reason error) *fleet.Health {
	api, err := env.Connect(c)
	if cmdenv.IsNoCredential(err) {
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

// allWarnings returns the warnings of this host, and those of the fleet if the host is a voter
// or there is a credential.
func allWarnings(env *cmdenv.Env, c *cli.Context) ([]fleet.Warning, error) {
	// If the agent does not respond, local is an empty list. Its error matters only if the voters
	// cannot be asked either.
	local, localErr := env.Local(c).Warnings(c.Context)
	if local.FleetWide {
		return local.Warnings, localErr
	}

	api, err := env.Connect(c)
	if cmdenv.IsNoCredential(err) {
		return local.Warnings, localErr
	}
	if err != nil {
		return nil, err
	}
	defer api.Close()

	list, err := standing.Warnings(c.Context, api)
	if err != nil {
		return nil, err
	}
	list.AddOwn(local.Warnings)
	return list.Warnings, nil
}
