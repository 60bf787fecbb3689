package agentcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/operator/standing"
	"fleet/node/operator/voters"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/warning"
	"fleet/node/trust/ops"
)

func StatusCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "status", Category: cmdenv.CategoryDaily, Usage: "show the status of this host and the fleet",
		Description: `Show this host, if its agent is running, and the fleet, if you have a credential.
Warnings and their remedies are printed to stderr.

--check prints one line for monitoring systems such as Nagios. It exits with 0 if
healthy, 1 if losing one more voter would lose the quorum, 2 if there is no quorum or
this host's agent is down, and 3 if there is no agent or credential to check with.
With --strict, any warning that is not silenced also gives 1.

Examples:
  fleet status
  fleet status --check --strict` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Check.Define("print one line and use monitoring exit codes"),
			opt.Strict.Define("with --check, fail on any warning"),
		}, cmdenv.OutputFlag(), cmdenv.StaleFlag(), cmdenv.SocketFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, 0, 0, cmdenv.FormChecked(status))
}

// statusResult is the JSON output of status. Unavailable parts are null.
type statusResult struct {
	Host  *fleet.LocalStatus     `json:"Host"`
	Fleet *fleet.GetStatusResult `json:"Fleet"`
}

func status(env *cmdenv.Env, c *cli.Context) error {
	if opt.Check.Get(c) {
		return check(env, c)
	}
	if opt.Strict.Get(c) {
		return cmdenv.Usagef("--strict requires --check")
	}

	var s statusResult
	local, localErr := env.Local(c).Status(c.Context)
	var left error // why no agent runs, according to the data directory
	if localErr == nil {
		s.Host = local
	} else if _, left = leftHere(env); left != nil {
		localErr = left
	}
	if enrollment.IsCopy(left) {
		return left
	}
	if s.Host != nil && s.Host.Version != env.Version {
		defer env.WarningLines(binaryWarnings(c.Context, env, s.Host))
	}
	agentDown := left == nil && fleet.KindOf(localErr) == fleet.Unavailable && env.EnrolledHere(c.Context)

	api, err := env.Connect(c)
	if err == nil {
		defer api.Close()
		s.Fleet, err = voters.Status(c.Context, api)
	}
	if err == nil {
		env.NoteHidden(c, api)
	}
	switch {
	case s.Host == nil && cmdenv.IsNoCredential(err):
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
	if s.Host != nil && s.Fleet != nil { // only voters know the silences
		s.Host.Warnings, _ = warning.Silences(s.Fleet.Silences).Split(s.Host.Warnings)
	}
	quorumUnreachable := s.Host != nil && !s.Host.QuorumReachable
	if quorumUnreachable && !slices.ContainsFunc(s.Host.Warnings, explainsUnreachableQuorum) {
		s.Host.Warnings = append(s.Host.Warnings, warning.QuorumUnreachable.With())
	}

	printErr := env.Print(c, cmdenv.Result{Value: s, Names: names, Table: func(w io.Writer) {
		statusText(env, w, s)
		if f := s.Fleet; f != nil && f.OnlyAdmin != "" && env.Store().FirstTime("only-admin-"+string(f.FleetId)) {
			fmt.Fprintf(env.Err, "advice   %s is the only administrator; add another in case that key is lost: fleet operator add NAME --admin --key PUBLICKEY\n",
				display.EscapeCell(string(f.OnlyAdmin)))
		}
	}})
	if left != nil {
		env.WarningLines([]fleet.Warning{warning.Left.With(left, fleet.HintOf(left))})
	}

	switch {
	case printErr != nil:
		return printErr
	case err != nil && !cmdenv.IsNoCredential(err):
		return err
	case agentDown: // the fleet is healthy, but this host's agent is down
		return localErr
	case quorumUnreachable:
		return cmdenv.ExitError(cmdenv.ExitNoQuorum)
	}
	return nil
}

// explainsUnreachableQuorum reports whether w gives the cause, which makes a general warning redundant.
func explainsUnreachableQuorum(w fleet.Warning) bool {
	return w.Code == warning.NoQuorum.Code || w.Code == warning.Removed.Code
}

// checkCodes are the exit codes of --check, which follow the Nagios convention.
var checkCodes = map[string]int{fleet.HealthOK: 0, fleet.HealthWarning: 1, fleet.HealthCritical: 2, healthUnknown: 3}

const (
	healthUnknown = "UNKNOWN"
	checkTimeout  = 8 * time.Second // below the usual 10s timeout of monitoring systems
)

// check prints one line that reports whether the fleet has a quorum. It asks the local agent,
// or else a voter from the credential.
func check(env *cmdenv.Env, c *cli.Context) error {
	ctx, cancel := context.WithTimeout(c.Context, checkTimeout)
	defer cancel()
	c.Context = ctx

	h, err := env.Local(c).Health(ctx)
	switch {
	case err == nil:
	case fleet.KindOf(err) == fleet.Unavailable && env.EnrolledHere(c.Context):
		if _, left := leftHere(env); enrollment.IsCopy(left) {
			err = left
		}
		h = &fleet.Health{Status: fleet.HealthCritical, Message: err.Error()}
	default:
		h = remoteHealth(env, c, err)
	}

	if opt.Strict.Get(c) && (h.Status == fleet.HealthOK || h.Status == fleet.HealthWarning) {
		if warnings, err := allWarnings(env, c); err != nil {
			h.Status = healthUnknown
			h.Message += "; cannot read the warnings: " + err.Error()
		} else {
			*h = h.Strict(warnings)
		}
	}

	h.Message = strings.Join(strings.Fields(h.Message), " ") // errors can span several lines
	err = env.Print(c, cmdenv.Result{Value: h, Names: []string{h.Status}, Table: func(w io.Writer) {
		fmt.Fprintf(w, "%s: %s\n", h.Status, display.EscapeCell(env.ReasonText(h.Message)))
	}})
	if err != nil {
		return err
	}
	if code := checkCodes[h.Status]; code != 0 {
		return cmdenv.ExitError(code)
	}
	return nil
}

// allWarnings returns the warnings of this host, and those of the fleet if the host is a voter
// or there is a credential.
func allWarnings(env *cmdenv.Env, c *cli.Context) ([]fleet.Warning, error) {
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

func statusText(env *cmdenv.Env, w io.Writer, s statusResult) {
	if s.Host != nil {
		writeHostStatus(env, w, s.Host)
		env.WarningLines(s.Host.Warnings)
	}
	if s.Fleet == nil {
		return
	}

	if s.Host != nil {
		fmt.Fprintln(w)
	}
	writeFleetStatus(env, w, s.Fleet)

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

func writeHostStatus(env *cmdenv.Env, w io.Writer, h *fleet.LocalStatus) {
	lastContact := "never"
	if h.HeartbeatAge >= 0 {
		lastContact = display.Short(time.Duration(h.HeartbeatAge*float64(time.Second))) + " ago"
	}
	quorum := env.Wording("not reached; last answer ", "unreachable; last response ") + lastContact
	if h.QuorumReachable {
		quorum = env.Wording("reached, last answer ", "reachable, last response ") + lastContact
	}

	display.Properties(w,
		"host", h.Name+"  "+string(h.InstanceId),
		"fleet", h.FleetName+"  "+string(h.FleetId),
		"role", h.Role,
		"address", strings.TrimSpace(h.Address+"  "+display.ReachText(h.Reach, "")),
		"quorum", quorum,
		env.Wording("ring", "gossip"), fmt.Sprintf(env.Wording("%d alive", "%d online"), h.RingAlive),
		"running", fmt.Sprint(h.OpenInvocations),
		env.Wording("containment", "commands"), env.Wording(h.Containment, "tracked by "+h.Containment),
		"data", h.DataDir,
		"disk", diskText(h.Disk),
		"version", h.Version,
		"fingerprint", h.Candidate)
}

func writeFleetStatus(env *cmdenv.Env, w io.Writer, f *fleet.GetStatusResult) {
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

	display.Properties(w,
		"fleet", f.Name+"  "+string(f.FleetId),
		"nodes", nodes,
		"quorum", env.Wording(fmt.Sprintf("%d of %d voters answer, %d sign a ticket", f.Reachable, f.Voters, f.Threshold),
			fmt.Sprintf("%d of %d voters reachable; commands need %s", f.Reachable, f.Voters, display.Count(f.Threshold, "signature"))),
		"leader", cmdenv.FirstOf(f.LeaderName, string(f.Leader), "none"),
		"commands", fmt.Sprintf("%d running", f.OpenCommands),
		env.Wording("trust", "voters"), fmt.Sprintf(env.Wording("version %d", "revision %d of the signed list"), f.TrustVersion),
		"features", fmt.Sprintf(env.Wording("level %d", "level %d; it rises once all voters support newer features"), f.FeatureLevel),
		"backups", lastBackups(env, f.Backups))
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
func lastBackups(env *cmdenv.Env, all []fleet.BackupScheduleView) string {
	var text []string
	for _, s := range all {
		last, healthy := display.LastBackup(s)
		when := cmdenv.FirstOf(display.Date(last), "none yet")
		text = append(text, fmt.Sprintf(env.Wording("%s %s, well on %s", "%s %s, healthy on %s"), s.Name, when, healthy))
	}
	return strings.Join(text, "; ")
}
