package quorumcmd

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os/user"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/hostconfig"
	"fleet/node/cluster/enrollment"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/platforms"
	"fleet/node/operator/voters"
	"fleet/node/system/config"
)

func quorumRecoverCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "recover", Usage: "recover a lost quorum from one surviving voter",
		Description: `Make this host the only voter after a majority is permanently lost. Run it as root on
a surviving voter, with its agent stopped. If several survive, choose the one with
the highest index.

Everything in this host's log becomes committed, even entries that never reached a
majority. Entries that only other voters had are lost. The fleet enters a new epoch,
in which this host's signature alone authorizes commands until you add voters. The
lost voters are fenced: if they return, no host trusts them and they report it.
"fleet quorum add" makes them voters again, with new keys.

Recovery is refused if enough voters respond to form a quorum, which would split the
fleet, if this host missed the last quorum change, or if its clock is implausible.
--force overrides these checks.

--reset-time also moves fleet time back to this host's clock, after the voters' clocks
were ahead. Stop all voters first. It ends leases, logins and join tokens, and no
expired permission works again. --dry-run lists what changes.

Example:
  systemctl stop fleet
  fleet quorum recover --root-key /media/usb/acme.key --dry-run
  fleet quorum recover --root-key /media/usb/acme.key --pause-automation
  systemctl start fleet
  fleet quorum add host2 host3 --root-key /media/usb/acme.key
  fleet backup resume

If the root key has a passphrase, you are prompted for it, or it is read from the
file named by FLEET_ROOT_PASSPHRASE_FILE.

Exit codes: 0 success, 1 failed and nothing changed, 64 usage error`,
		Flags: cmdenv.Flags(
			[]cli.Flag{opt.ResetTime.Define("also move fleet time back to this host's clock")},
			recoveryFlags("recover even if other voters are reachable or this host is behind")),
	}, cmdenv.NoArgs, cmdenv.WithFormatCheck(quorumRecover))
}

func recoveryFlags(force string) []cli.Flag {
	return cmdenv.Flags([]cli.Flag{
		cmdenv.RootKeyFlag(),
		cmdenv.Opt.DryRun.Define("only show what the fleet would go back to"),
		opt.PauseAutomation.Define(`hold associations, windows, triggers and parameter updates until "fleet backup resume"`),
		opt.WithoutSecrets.Define("continue even if the root key cannot decrypt the secrets; store them again afterwards"),
		opt.Force.Define(force),
	}, cmdenv.YesFlag("skip the confirmation prompt"), dataDirFlags(), cmdenv.OutputFlag())
}

// errDryRun ends a command where it would ask for confirmation.
var errDryRun = errors.New("dry run")

func unlessDryRun(err error) error {
	if errors.Is(err, errDryRun) {
		return nil
	}
	return err
}

// suspiciousAge is the age of the last change at which a clock that is ahead becomes likely.
const suspiciousAge = 30 * 24 * time.Hour

// warnOfClock asks the operator to check a clock that is long after the last change.
func warnOfClock(env *cmdenv.Env, lastChange time.Time) {
	if lastChange.IsZero() || env.Now().Sub(lastChange) < suspiciousAge {
		return
	}
	env.WarningLines([]fleet.Warning{{
		Message: fmt.Sprintf("this host's clock shows %s, long after the last change", env.Now().UTC().Format(time.RFC3339)),
		Remedy:  "if that is wrong, set the clock first: it decides which restore or recovery is the newest",
	}})
}

// confirmRecovery asks whether to continue. It sets r.AutomationPaused if the flag or the answer
// asks for that.
func confirmRecovery(env *cmdenv.Env, c *cli.Context, r *enrollment.Recoverable, question string) error {
	warnUnproven(env, r.Unproven)
	warnOfClock(env, r.Written)
	if runtime.GOOS != "linux" {
		env.WarningLines([]fleet.Warning{platforms.OfVoter("this host")})
	}

	r.AutomationPaused = r.AutomationPaused || opt.PauseAutomation.Get(c)
	if !r.AutomationPaused {
		env.WarningLines([]fleet.Warning{{
			Message: "if associations or secrets changed after that, hosts go back to the earlier versions within seconds",
			Remedy:  "to review that first, use --pause-automation",
		}})
	}

	switch {
	case cmdenv.Opt.DryRun.Get(c):
		env.Say("dry run: the checks passed; nothing was changed")
		return errDryRun
	case r.AutomationPaused || cmdenv.Opt.Yes.Get(c) || !env.InTTY:
		return env.ConfirmUnlessYes(c, question)
	}

	// Offer pausing as an extra answer instead of a second prompt, so that scripts that answer a
	// single "y" keep working.
	env.Say(`answer "p" to continue with automation paused (recommended)`)
	answer, err := env.Ask(question)
	if err != nil {
		return err
	}
	if answer == "p" || answer == "pause" {
		r.AutomationPaused = true
		return nil
	}
	return cmdenv.RequireYes(answer)
}

// localAccount names the person at this host for the audit trail.
func localAccount(env *cmdenv.Env) string {
	name := "unknown"
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	return cmp.Or(env.Getenv("SUDO_USER"), name)
}

func quorumRecover(env *cmdenv.Env, c *cli.Context) error {
	cfg, err := hostconfig.Load(env, c)
	if err != nil {
		return err
	}
	file, root, err := env.OpenRootKeyWith(c, env.RootPassphrase)
	if err != nil {
		return err
	}

	done, err := enrollment.RecoverFleet(c.Context, enrollment.RecoverOptions{
		DataDir:        cfg.DataDir,
		Root:           root,
		File:           file,
		By:             localAccount(env),
		Force:          opt.Force.Get(c),
		WithoutSecrets: opt.WithoutSecrets.Get(c),
		ResetTime:      opt.ResetTime.Get(c),
		Now:            env.Now,
		Dial:           env.Dial,
		Confirm: func(r *enrollment.Recoverable) error {
			showRecoverable(env, r)
			if r.TimeReset != nil {
				showTimeReset(env, r.TimeReset)
			}
			return confirmRecovery(env, c, r, fmt.Sprintf("Make %s the only voter of fleet %s?", r.NodeName, r.Fleet))
		},
	})
	if err != nil {
		return unlessDryRun(err)
	}
	return printRecovered(env, c, cfg, file, done)
}

// printRecovered prints the result of a recovery and the next steps.
func printRecovered(env *cmdenv.Env, c *cli.Context, cfg *config.Config, file *identity.RootKeyFile, done *enrollment.Recovered) error {
	env.WarningLines(voters.NoteTrust(file, done.TrustVersion))
	env.Say("if the other hosts stay offline, check that this is the newest root key: they reject one that was rotated or replaced as lost")

	// Suggest --service only if the agent is likely to run as a service.
	start := hostconfig.AgentHint(c, cfg)
	if _, err := hostconfig.PlanService(env, c, cfg); err == nil && !hostconfig.Opt.DataDir.IsSet(c) {
		start += " --service"
	}

	return env.Print(c, cmdenv.Result{Value: done, Names: []string{string(done.Node)}, Table: func(w io.Writer) {
		fmt.Fprintf(w, "%s is now the only voter, in epoch %d, with revision %d of the voter list\n",
			display.EscapeCell(done.NodeName), done.Epoch, done.TrustVersion)
		fmt.Fprintf(w, "start  %s\n", start)
		fmt.Fprintf(w, "then   fleet quorum add NODE NODE --root-key %s\n", display.EscapeCell(file.Path))
		if done.TimeReset != nil {
			fmt.Fprintln(w, "then   create a new backup, and delete those that are dated in the future")
		}
		if done.AutomationPaused {
			fmt.Fprintln(w, "last   fleet backup resume")
		}
	}})
}

// showRecoverable shows the state that a recovery keeps, and warns about what may be lost.
func showRecoverable(env *cmdenv.Env, r *enrollment.Recoverable) {
	written := "time unknown"
	if !r.Written.IsZero() {
		written = fmt.Sprintf("written at %s, %s ago", r.Written.UTC().Format(time.RFC3339), env.Now().Sub(r.Written).Round(time.Second))
	}

	fmt.Fprintf(env.Err, "last log entry     %d, %s\n", r.Index, written)
	fmt.Fprintf(env.Err, "this host's clock  %s\n", env.Now().UTC().Format(time.RFC3339))
	fmt.Fprintf(env.Err, "other voters       %s\n", display.EscapeCell(voterStates(r.Voters)))
	env.WarningLines([]fleet.Warning{{
		Message: "anything the other voters committed after that entry is lost; everything in this host's log becomes committed, even if it never reached a majority",
	}, {
		Message: "access that was removed after that entry is back, even while automation is paused",
		Remedy:  "afterward, remove those operators, leases, join tokens and hosts again, and narrow those roles again",
	}, singleVoterWarning(r)})
}

// singleVoterWarning returns the security warning for a fleet with one voter.
func singleVoterWarning(r *enrollment.Recoverable) fleet.Warning {
	return fleet.Warning{
		Message: fmt.Sprintf("%s will be the only voter, in epoch %d: until there are three voters, compromising one host is enough to run commands on every host", r.NodeName, r.Epoch),
	}
}

// voterStates lists the other voters and whether they responded.
func voterStates(all []enrollment.RecoverableVoter) string {
	var states []string
	for _, v := range all {
		state := "unreachable"
		if v.Answered {
			state = "REACHABLE"
		}
		states = append(states, fmt.Sprintf("%s (%s)", v.Name, state))
	}
	slices.Sort(states)
	return strings.Join(states, ", ")
}
