package agentcmd

import (
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/operator/attention"
	"fleet/node/operator/voters"
	"fleet/node/spec/warning"
)

// StatusCommand returns "fleet status".
func StatusCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "status", Category: cmdenv.CategoryDaily, Usage: "show the status of this host and the fleet",
		Description: `Show this host, if its agent is running, and the fleet, if you have a credential.
A list of everything that needs attention follows, as on the console's overview; JSON
has it only with --full. This host's warnings and their remedies are printed to stderr.

--check prints one line for monitoring systems such as Nagios. It exits with 0 if
healthy, 1 if losing one more voter would lose the quorum, 2 if there is no quorum or
this host's agent is down, and 3 if there is no agent or credential to check with.
With --strict, any warning that is not silenced also gives 1.

Neither looks at offline hosts, runs, associations, patches or rules. --check --full does,
and needs a credential. It exits with 1 if anything needs attention, and with 3 if it finds
nothing but cannot see everything. A reboot of up to 10 minutes does not count.

Examples:
  fleet status
  fleet status --check --full` + cmdenv.RequestExits,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Check.Define("print one line and use monitoring exit codes"),
			opt.Strict.Define("with --check, fail on any warning"),
			opt.Full.Define("cover everything that needs attention"),
		}, cmdenv.OutputFlag(), cmdenv.StaleFlag(), cmdenv.SocketFlag(), cmdenv.ClientFlags(), cmdenv.TimeoutFlag()),
	}, cmdenv.NoArgs, cmdenv.WithFormatCheck(status))
}

// statusResult is the JSON output of status. Unavailable parts are null.
type statusResult struct {
	Host  *fleet.LocalStatus     `json:"Host"`
	Fleet *fleet.GetStatusResult `json:"Fleet"`

	Attention *attention.Report `json:"Attention,omitempty"` // in JSON and YAML, only with --full
}

func status(env *cmdenv.Env, c *cli.Context) error {
	if opt.Check.Get(c) && opt.Full.Get(c) {
		return runFullCheck(env, c)
	}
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
	if _, notMemberErr := checkNotLeft(env); notMemberErr != nil {
		return hostState{err: notMemberErr, notMemberErr: notMemberErr}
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

	// Without --full, a host that has no credential shows just itself.
	asText := cmdenv.Opt.Output.Get(c) == cmdenv.FormTable
	switch {
	case fleetErr == nil && (asText || opt.Full.Get(c)):
		s.Attention = attention.Check(c.Context, api)
	case opt.Full.Get(c):
		s.Attention = attention.Unreachable(fleetErr)
	}

	// Either part is enough for a report. A credential is optional, so its absence is never the error.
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
	if !s.Host.QuorumReachable && !slices.ContainsFunc(s.Host.Warnings, s.explainsUnreachableQuorum) {
		s.Host.Warnings = append(s.Host.Warnings, warning.QuorumUnreachable.With())
	}
}

// explainsUnreachableQuorum reports whether w gives the cause, which makes a general warning redundant.
func (s *statusResult) explainsUnreachableQuorum(w fleet.Warning) bool {
	if w.Code == warning.ClockOff.Code {
		return s.Host.FleetTime == 0 // the clock is so wrong that the host cannot even ask for the time
	}
	return w.Code == warning.NoQuorum.Code || w.Code == warning.Removed.Code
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
		if s.Attention != nil {
			writeAttention(env, w, s.Attention)
		}
		if s.Fleet != nil {
			printAdvice(env, s.Fleet)
		}
	}})
}

// printAdvice suggests precautions. Unlike warnings, they never affect the exit code.
func printAdvice(env *cmdenv.Env, f *fleet.GetStatusResult) {
	if f.OnlyAdmin != "" && env.Store().FirstTime("only-admin-"+string(f.FleetId)) {
		env.Tellf("advice   %s is the only administrator; add another in case that key is lost: fleet operator add NAME --admin --key PUBLICKEY\n",
			display.EscapeCell(string(f.OnlyAdmin)))
	}

	if !f.NoBackupWithKeys {
		return
	}
	// A schedule without keys looks like full protection, so keep reminding a person of it.
	remind := env.ErrTTY && len(f.Backups) > 0
	firstTime := env.Store().FirstTime("backup-keys-" + string(f.FleetId))
	if firstTime || remind {
		env.Tellf("advice   no scheduled backup can be restored on an empty machine; create a key with fleet backup keygen FILE, " +
			"then run: fleet backup schedule put NAME --with-keys --directory DIR --recipient KEY --merge\n")
	}
}
