package commandcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/cli/remoterun"
	"fleet/node/fleet"
	"fleet/node/lib/mask"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

// An outputPrinter prints one stored stream of a command, for the hosts that the user named.
type outputPrinter struct {
	env     *cmdenv.Env
	api     *client.Client
	request fleet.GetCommandOutputRequest // without a host

	raw      bool                  // do not escape the output
	prefixed bool                  // each line starts with the host name
	altered  remoterun.Alterations // what formatting has changed, to report at the end
	masked   []string              // likewise, the hosts that have masked a secret
}

// printStored implements "command output COMMAND NODE...".
func printStored(env *cmdenv.Env, c *cli.Context, api *client.Client, id fleet.CommandID, names []string) (err error) {
	p := &outputPrinter{
		env:      env,
		api:      api,
		request:  fleet.GetCommandOutputRequest{CommandId: id, StepName: opt.Step.Get(c), Stream: fleet.StreamStdout},
		raw:      remoterun.Opt.Raw.Get(c) && !env.OutTTY,
		prefixed: len(names) > 1 || nodeset.IsExpression(names[0]),
	}
	if opt.Stderr.Get(c) {
		p.request.Stream = fleet.StreamStderr
	}

	if p.prefixed {
		err = p.printSets(c, names)
	} else {
		err = p.printNamed(c.Context, names[0])
	}

	corrupted := remoterun.ReportAlterations(p.env, &p.altered, id)
	remoterun.ReportMasking(p.env, p.masked)
	inexact := len(p.masked) > 0 && remoterun.CopiesOutput(p.env)
	if (corrupted || inexact) && err == nil {
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return err
}

// printNamed prints the output of one host, which may have left the fleet.
func (p *outputPrinter) printNamed(ctx context.Context, name string) error {
	const brief = true // only the name and ID are needed
	current, err := targets.One(ctx, p.api, name, brief)
	if err == nil {
		err = p.printHost(ctx, current)
	}

	// Either no host has this name, or the one that has it now has no output. In both cases, the
	// command may have run on an earlier host with the name. current is nil in the first case.
	if targets.IsMissing(err) {
		if former := run.RemovedTarget(ctx, p.api, p.request.CommandId, name, current); former != nil {
			return p.printHost(ctx, former)
		}
	}
	return err
}

// printSets prints the output of several hosts, and continues after one that has none.
func (p *outputPrinter) printSets(c *cli.Context, sets []string) error {
	nodes, err := cmdenv.ExpandSets(c, p.api, sets)
	if err != nil {
		return err
	}

	// Hidden output takes precedence over missing output (ExitSome), and that over truncated output (ExitPart).
	var outcome error
	var hidden []string
	for i := range nodes {
		err := p.printHost(c.Context, &nodes[i])
		unavailable := fleet.KindOf(err) == fleet.Unavailable && c.Context.Err() == nil
		switch {
		case fleet.KindOf(err) == fleet.Denied:
			hidden = append(hidden, nodes[i].Name)
		case unavailable, fleet.KindOf(err) == fleet.NotFound:
			p.env.Say(nodes[i].Name + ": " + err.Error())
			outcome = cmdenv.ExitError(cmdenv.ExitSome)
		case errors.Is(err, cmdenv.ExitError(cmdenv.ExitPart)):
			outcome = cmp.Or(outcome, err)
		case err != nil:
			return err
		}
	}
	if len(hidden) > 0 {
		return fmt.Errorf("%s: %w", display.EscapeCell(nodeset.Fold(hidden)), fleet.OutputDenied())
	}
	return outcome
}

// printHost prints the output of one host. It returns ExitPart if some of the output was lost, or is
// still to come.
func (p *outputPrinter) printHost(ctx context.Context, n *fleet.NodeView) error {
	req := p.request
	req.InstanceId = n.InstanceId
	name := display.EscapeCell(cmdenv.FirstOf(n.Name, string(n.InstanceId)))

	// Any byte can show that the output is binary, so read all of it first. If the read fails,
	// print the part that has arrived.
	output, readErr := run.ReadSoFar(ctx, p.api, req)
	_, writeErr := io.WriteString(p.env.Out, p.format(name, output.Text))
	if err := cmp.Or(readErr, writeErr); err != nil {
		return err
	}

	if output.Running {
		fmt.Fprintf(p.env.Err, "%s is still running; follow it with: fleet command attach %s\n", name, req.CommandId)
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	if strings.Contains(output.Text, mask.Replacement) { // the code is that of all steps
		masked, err := run.ResultHas(ctx, p.api, req.CommandId, n.InstanceId, remoterun.MaskedCodes[req.Stream])
		if err != nil {
			return err
		}
		if masked {
			p.masked = append(p.masked, name)
		}
	}
	if kept := uint64(len(output.Text)); kept < output.Total {
		fmt.Fprintf(p.env.Err, "%s: output truncated: stored %s of %s\n", name, display.Size(kept), display.Size(output.Total))
		if end, err := run.EndOf(ctx, p.api, req); err == nil { // the exit code already reports missing output
			remoterun.ShowEnd(p.env.Err, name, req.Stream, end)
		}
		return cmdenv.ExitError(cmdenv.ExitPart)
	}

	// A host eventually stops reading output that a background process holds open. The sizes above
	// do not show that. As in "fleet run", it is a failure only if the output is binary.
	if !remoterun.IsBinary(output.Text) {
		return nil
	}
	cut, err := run.WasCut(ctx, p.api, req.CommandId, n.InstanceId)
	if err != nil {
		return err
	}
	if cut {
		fmt.Fprintf(p.env.Err, "%s: output may be truncated: a background process kept it open\n", name)
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return nil
}

func (p *outputPrinter) format(host, output string) string {
	if p.prefixed {
		prefix := host + remoterun.StreamMarks[p.request.Stream] + " "
		return p.altered.Prefixed(host, prefix, output, p.raw)
	}
	return p.altered.Verbatim(remoterun.DestinationOf(p.env), host, output, p.raw)
}
