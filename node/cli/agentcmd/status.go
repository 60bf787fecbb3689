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

// StatusCommand returns "fleet status".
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
	}, 0, 0, cmdenv.WithFormatCheck(status))
}

// statusResult is the JSON output of status. Unavailable parts are null.
type statusResult struct {
	Host  *fleet.LocalStatus     `json:"Host"`
	Fleet *fleet.GetStatusResult `json:"Fleet"`
}

func status(env *cmdenv.Env, c *cli.Context) error {
	if opt.Check.Get(c) {
		return runHealthCheck(env, c)
	}
	if opt.Strict.Get(c) {
		return cmdenv.Usagef("--strict requires --check")
	}

	// The files of a cloned machine describe the original, so there is no status to show.
	host := readHostState(env, c)
	if enrollment.IsCopy(host.notMemberErr) {
		return host.notMemberErr
	}

	var versionWarnings []fleet.Warning
	if host.status != nil && host.status.Version != env.Version {
		versionWarnings = binaryWarnings(c.Context, env, host.status)
	}
	err := reportStatus(env, c, host)
	env.WarningLines(versionWarnings)
	return err
}

// hostState is what "fleet status" knows about the agent on this machine.
type hostState struct {
	status       *fleet.LocalStatus // nil if no agent responded
	err          error              // why status is nil
	notMemberErr error              // set if no agent runs because the host has left its fleet, or is a clone
	agentDown    bool               // this machine should be running an agent, but is not
}

func readHostState(env *cmdenv.Env, c *cli.Context) hostState {
	status, err := env.Local(c).Status(c.Context)
	if err == nil {
		return hostState{status: status}
	}
	if _, left := checkNotLeft(env); left != nil {
		return hostState{err: left, notMemberErr: left}
	}
	agentDown := fleet.KindOf(err) == fleet.Unavailable && env.EnrolledHere(c.Context)
	return hostState{err: err, agentDown: agentDown}
}

// reportStatus reads the fleet's status, and prints whatever is known about the host and the
// fleet. It then returns the most important problem.
func reportStatus(env *cmdenv.Env, c *cli.Context, host hostState) error {
	s := statusResult{Host: host.status}
	api, fleetErr := env.Connect(c)
	if fleetErr == nil {
		defer api.Close()
		s.Fleet, fleetErr = voters.Status(c.Context, api) // without a quorum, both can be set
		if fleetErr == nil {
			env.NoteHidden(c, api)
		}
	}

	if s.Host == nil && s.Fleet == nil {
		if cmdenv.IsNoCredential(fleetErr) {
			return host.err
		}
		return fleetErr
	}

	s.adjustHostWarnings()
	printErr := printStatus(env, c, s)
	if host.notMemberErr != nil {
		env.WarningLines([]fleet.Warning{warning.Left.With(host.notMemberErr, fleet.HintOf(host.notMemberErr))})
	}

	switch {
	case printErr != nil:
		return printErr
	case fleetErr != nil && !cmdenv.IsNoCredential(fleetErr):
		return fleetErr
	case host.agentDown:
		return host.err
	case s.Host != nil && !s.Host.QuorumReachable:
		return cmdenv.ExitError(cmdenv.ExitNoQuorum)
	}
	return nil
}

// adjustHostWarnings removes the host's silenced warnings, and makes sure that an unreachable
// quorum has a warning.
func (s *statusResult) adjustHostWarnings() {
	if s.Host == nil {
		return
	}
	if s.Fleet != nil { // only voters know the silences
		s.Host.Warnings, _ = warning.Silences(s.Fleet.Silences).Split(s.Host.Warnings)
	}
	if !s.Host.QuorumReachable && !slices.ContainsFunc(s.Host.Warnings, explainsUnreachableQuorum) {
		s.Host.Warnings = append(s.Host.Warnings, warning.QuorumUnreachable.With())
	}
}

func printStatus(env *cmdenv.Env, c *cli.Context, s statusResult) error {
	var names []string
	switch {
	case s.Fleet != nil:
		names = []string{s.Fleet.Name}
	case s.Host != nil:
		names = []string{s.Host.FleetName}
	}

	return env.Print(c, cmdenv.Result{Value: s, Names: names, Table: func(w io.Writer) {
		writeStatusText(env, w, s)
		if s.Fleet != nil {
			printAdvice(env, s.Fleet)
		}
	}})
}

// printAdvice suggests precautions. Unlike warnings, they never affect the exit code.
func printAdvice(env *cmdenv.Env, f *fleet.GetStatusResult) {
	if f.OnlyAdmin != "" && env.Store().FirstTime("only-admin-"+string(f.FleetId)) {
		fmt.Fprintf(env.Err, "advice   %s is the only administrator; add another in case that key is lost: fleet operator add NAME --admin --key PUBLICKEY\n",
			display.EscapeCell(string(f.OnlyAdmin)))
	}

	if !f.NoBackupWithKeys {
		return
	}
	// A schedule without keys looks like full protection, so keep reminding a person of it.
	remind := env.ErrTTY && len(f.Backups) > 0
	firstTime := env.Store().FirstTime("backup-keys-" + string(f.FleetId))
	if firstTime || remind {
		fmt.Fprintln(env.Err, "advice   no scheduled backup can be restored on an empty machine; create a key with fleet backup keygen FILE, "+
			"then run: fleet backup schedule put NAME --with-keys --directory DIR --recipient KEY")
	}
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

// runHealthCheck prints one line that reports whether the fleet has a quorum.
func runHealthCheck(env *cmdenv.Env, c *cli.Context) error {
	ctx, cancel := context.WithTimeout(c.Context, checkTimeout)
	defer cancel()
	c.Context = ctx

	h := readHealth(env, c)
	if opt.Strict.Get(c) && (h.Status == fleet.HealthOK || h.Status == fleet.HealthWarning) {
		if warnings, err := allWarnings(env, c); err != nil {
			h.Status = healthUnknown
			h.Message += "; cannot read the warnings: " + err.Error()
		} else {
			*h = h.Strict(warnings)
		}
	}

	h.Message = strings.Join(strings.Fields(h.Message), " ") // errors can span several lines
	err := env.Print(c, cmdenv.Result{Value: h, Names: []string{h.Status}, Table: func(w io.Writer) {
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
	if _, left := checkNotLeft(env); enrollment.IsCopy(left) {
		return &fleet.Health{Status: fleet.HealthCritical, Message: left.Error()}
	}
	return &fleet.Health{Status: fleet.HealthCritical, Message: err.Error()}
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

func writeStatusText(env *cmdenv.Env, w io.Writer, s statusResult) {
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

// writeHostStatus writes the local agent's status. Here and below, env.Wording chooses between the
// text of earlier releases, which scripts may match, and a clearer one for terminals.
func writeHostStatus(env *cmdenv.Env, w io.Writer, h *fleet.LocalStatus) {
	lastContact := "never"
	if h.HeartbeatAge >= 0 {
		lastContact = display.Short(time.Duration(h.HeartbeatAge*float64(time.Second))) + " ago"
	}
	quorum := env.Wording("not reached; last answer ", "unreachable; last response ") + lastContact
	if h.QuorumReachable {
		quorum = env.Wording("reached, last answer ", "reachable, last response ") + lastContact
	}

	display.WriteProperties(w,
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

	quorum := env.Wording(
		fmt.Sprintf("%d of %d voters answer, %d sign a ticket", f.Reachable, f.Voters, f.Threshold),
		fmt.Sprintf("%d of %d voters reachable; commands need %s", f.Reachable, f.Voters, display.Count(f.Threshold, "signature")))
	trustLabel := env.Wording("trust", "voters")
	trustFormat := env.Wording("version %d", "revision %d of the signed list")
	featuresFormat := env.Wording("level %d", "level %d; it rises once all voters support newer features")

	display.WriteProperties(w,
		"fleet", f.Name+"  "+string(f.FleetId),
		"nodes", nodes,
		"quorum", quorum,
		"leader", cmdenv.FirstOf(f.LeaderName, string(f.Leader), "none"),
		"commands", fmt.Sprintf("%d running", f.OpenCommands),
		trustLabel, fmt.Sprintf(trustFormat, f.TrustVersion),
		"features", fmt.Sprintf(featuresFormat, f.FeatureLevel),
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
