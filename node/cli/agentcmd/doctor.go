package agentcmd

import (
	"context"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/flagdef"
	"fleet/node/cli/hostconfig"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/operator/credentials"
	"fleet/node/operator/doctor"
	"fleet/node/operator/setup"
	"fleet/node/operator/voters"
	"fleet/node/system/config"
)

// DoctorCommand returns "fleet doctor".
func DoctorCommand(env *cmdenv.Env) *cli.Command {
	return env.Leaf(&cli.Command{
		Name: "doctor", Category: cmdenv.CategoryHost, Usage: "diagnose why this host cannot join or is unreachable",
		ArgsUsage: "[ADDRESS...]",
		Description: `Check this host's name, data directory, port, clock, firewall and installed binaries,
and whether it is a clone. For each ADDRESS, check name resolution, TCP, UDP in both
directions, packet size and clock offset. An enrolled host defaults to the last known
addresses of the voters and a few other hosts. The default port is 7790.

It needs no agent or credential, and changes nothing without --repair. If no agent is
running, it opens the port briefly so that the other host can test it.

--repair restores or rebuilds damaged files where that is safe, and keeps each as
NAME.damaged. It deletes damaged copies of command output. For the other files, it
prints the command that fixes them.

On a machine that is only a client, it checks your credential, the quorum and the
connection to each voter instead. Use --context or --credential to do that on a host.

Examples:
  fleet doctor
  fleet doctor 10.0.0.5:7790
  fleet doctor --repair

Exit codes: 0 no problems, 1 problem found, 64 usage error`,
		Flags: cmdenv.Flags([]cli.Flag{
			opt.Repair.Define("repair damaged files in this host's data directory"),
		}, cmdenv.OutputFlag(), hostconfig.Flags(), cmdenv.ContextFlags()),
	}, cmdenv.AnyArgs, cmdenv.WithFormatCheck(runDoctor))
}

func runDoctor(env *cmdenv.Env, c *cli.Context) error {
	cfg, err := hostconfig.Load(env, c)
	if err != nil {
		return err
	}
	var addresses []string
	for _, a := range c.Args().Slice() {
		if _, _, err := net.SplitHostPort(a); err != nil {
			a = net.JoinHostPort(strings.Trim(a, "[]"), strconv.Itoa(client.DefaultPort))
		}
		addresses = append(addresses, a)
	}

	var findings []doctor.Finding
	if diagnosesClient(env, c) {
		findings, err = examineClient(env, c, addresses)
		if err != nil {
			return err
		}
	} else {
		o := hostOptions(env, cfg, addresses)
		if opt.Repair.Get(c) {
			o.RepairFiles(c.Context)
		}
		findings = examineHost(c.Context, env, o)
	}

	var names []string // failed checks, for -o name
	for _, f := range findings {
		if f.State == doctor.Problem {
			names = append(names, strings.TrimSpace(f.Host+" "+f.Check))
		}
	}
	err = env.Print(c, cmdenv.Result{
		Value: struct{ Findings []doctor.Finding }{findings},
		Names: names,
		Table: func(w io.Writer) { writeFindings(env, w, findings) },
	})
	if err != nil {
		return err
	}
	if len(names) > 0 {
		return cmdenv.ExitError(cmdenv.ExitFailed)
	}
	return nil
}

// diagnosesClient reports whether doctor checks this machine as a client instead of as a host.
func diagnosesClient(env *cmdenv.Env, c *cli.Context) bool {
	if opt.Repair.Get(c) {
		return false
	}
	if flagdef.AnySet(c, cmdenv.Opt.Credential, cmdenv.Opt.Context) {
		return true
	}

	// An address or a host setting asks whether this machine could join.
	if c.Args().Present() || flagdef.AnySet(c, hostconfig.Opt.Config, hostconfig.Opt.DataDir, hostconfig.Opt.Listen, hostconfig.Opt.Advertise, cmdenv.Opt.Socket) {
		return false
	}
	if env.EnrolledHere(c.Context) {
		return false
	}
	if _, err := env.Local(c).Status(c.Context); fleet.KindOf(err) != fleet.Unavailable {
		return false
	}

	_, err := env.Choose(c)
	return !cmdenv.IsNoCredential(err)
}

// examineClient checks the credential, the quorum and the connections to addresses, which
// default to those that other commands would use.
func examineClient(env *cmdenv.Env, c *cli.Context, addresses []string) ([]doctor.Finding, error) {
	cred, path, options, err := env.ClientOptions(c)
	if err != nil {
		return nil, err
	}
	if len(addresses) > 0 {
		options.Addresses = addresses
	}

	finished := env.WhileWaiting(c, "waiting for the voters to respond")
	defer finished()

	// A failure to connect or to read the status becomes a finding, and the probes still run.
	var status *fleet.GetStatusResult
	probes := doctor.Options{Fleet: cred.Fleet, Addresses: cred.Addresses, Now: env.Now, Dial: env.Dial}
	api, err := credentials.Open(c.Context, cred, path, options, env.Say)
	if err == nil {
		defer api.Close()
		probes.Addresses = api.Quorum() // the credential may list former voters
		status, err = voters.Status(c.Context, api)
	}
	if len(options.Addresses) > 0 {
		probes.Addresses = options.Addresses
	}

	findings := doctor.Access(cred.Operator, status, err)
	return append(findings, doctor.ExamineVoters(c.Context, probes)...), nil
}

// examine checks this host and its connectivity to addresses, which default to the known
// quorum members.
func examine(ctx context.Context, env *cmdenv.Env, cfg *config.Config, addresses []string) []doctor.Finding {
	return examineHost(ctx, env, hostOptions(env, cfg, addresses))
}

func hostOptions(env *cmdenv.Env, cfg *config.Config, addresses []string) doctor.Options {
	o := doctor.Options{Config: cfg, Addresses: addresses, Getenv: env.Getenv, Now: env.Now, Dial: env.Dial}
	o.Name, _ = setup.NodeName(cfg, env.Hostname) // an empty name is reported as a finding
	return o
}

func examineHost(ctx context.Context, env *cmdenv.Env, o doctor.Options) []doctor.Finding {
	o.ReadHost(ctx)
	agent, _ := client.OpenLocal(o.Config.Socket).Status(ctx) // empty if the agent is not running
	o.Binaries = binaryWarnings(ctx, env, agent)
	return doctor.Examine(ctx, o)
}

// writeFindings writes the findings, starting with those for this host.
func writeFindings(env *cmdenv.Env, w io.Writer, findings []doctor.Finding) {
	at := ""
	problems, warnings := 0, 0
	fmt.Fprintln(w, "this host")
	for _, f := range findings {
		if f.Host != at {
			at = f.Host
			fmt.Fprintf(w, "%s\n", display.EscapeCell(at))
		}

		mark := env.Paint(env.OutTTY, cmdenv.Green, "ok")
		switch f.State {
		case doctor.Problem:
			problems++
			mark = env.Paint(env.OutTTY, cmdenv.Red, "PROBLEM")
		case doctor.Warning:
			warnings++
			mark = env.Paint(env.OutTTY, cmdenv.Yellow, "warning")
		case doctor.Skipped:
			mark = "skipped"
		}

		fmt.Fprintf(w, "  %-9s  %s: %s\n", f.Check, mark, display.EscapeCell(f.Text))
		if f.Remedy != "" {
			fmt.Fprintf(w, "  %-9s  -> %s\n", "", display.EscapeCell(f.Remedy))
		}
	}

	fmt.Fprintf(env.Err, "%s, %s\n", display.Count(problems, "problem"), display.Count(warnings, "warning"))
}

// explainJoin diagnoses connectivity to the token's addresses after a join that reached no host.
func explainJoin(env *cmdenv.Env, c *cli.Context, cfg *config.Config, token identity.JoinToken, err error) {
	if fleet.KindOf(err) != fleet.Unavailable || c.Context.Err() != nil {
		return
	}

	fmt.Fprintf(env.Err, "no host responded; \"fleet doctor\" results for the addresses in the join token:\n")
	var problems []doctor.Finding
	for _, f := range examine(context.WithoutCancel(c.Context), env, cfg, token.Addresses) {
		if f.State == doctor.Problem || f.State == doctor.Warning {
			problems = append(problems, f)
		}
	}
	writeFindings(env, env.Err, problems)
}
