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
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

// An outputPrinter prints one stored stream of a command, for the hosts that the user named.
type outputPrinter struct {
	env     *cmdenv.Env
	api     *client.Client
	request fleet.GetCommandOutputRequest // without a host

	raw      bool
	prefixed bool // each line starts with the host name
	altered  remoterun.Alterations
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
	if corrupted && err == nil {
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return err
}

// printNamed prints the output of one host, which may have left the fleet.
func (p *outputPrinter) printNamed(ctx context.Context, name string) error {
	n, err := targets.One(ctx, p.api, name, true)
	if err == nil {
		err = p.printHost(ctx, n)
	}
	if targets.IsMissing(err) {
		if gone := run.RemovedTarget(ctx, p.api, p.request.CommandId, name, n); gone != nil {
			return p.printHost(ctx, gone)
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

	var outcome error
	for i := range nodes {
		err := p.printHost(c.Context, &nodes[i])
		unavailable := fleet.KindOf(err) == fleet.Unavailable && c.Context.Err() == nil
		switch {
		case unavailable, fleet.KindOf(err) == fleet.NotFound:
			p.env.Say(nodes[i].Name + ": " + err.Error())
			outcome = cmdenv.ExitError(cmdenv.ExitSome)
		case errors.Is(err, cmdenv.ExitError(cmdenv.ExitPart)):
			outcome = cmp.Or(outcome, err)
		case err != nil:
			return err
		}
	}
	return outcome
}

func (p *outputPrinter) printHost(ctx context.Context, n *fleet.NodeView) error {
	req := p.request
	req.InstanceId = n.InstanceId
	name := display.EscapeCell(cmdenv.FirstOf(n.Name, string(n.InstanceId)))

	// Any byte can show that the output is binary, so read all of it first.
	var output strings.Builder
	kept, total, readErr := run.Copy(ctx, p.api, req, &output)
	_, writeErr := io.WriteString(p.env.Out, p.format(name, output.String()))
	if err := cmp.Or(readErr, writeErr); err != nil {
		return err
	}

	if kept < total {
		fmt.Fprintf(p.env.Err, "%s: output truncated: stored %s of %s\n", name, display.Size(kept), display.Size(total))
		if end, err := run.EndOf(ctx, p.api, req); err == nil { // the exit code already reports missing output
			remoterun.ShowEnd(p.env.Err, name, req.Stream, end)
		}
		return cmdenv.ExitError(cmdenv.ExitPart)
	}

	if !remoterun.IsBinary(output.String()) {
		return nil
	}
	cut, err := run.WasCut(ctx, p.api, req.CommandId, n.InstanceId)
	if cut {
		fmt.Fprintf(p.env.Err, "%s: output may be truncated: a background process kept it open\n", name)
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return err
}

func (p *outputPrinter) format(host, output string) string {
	if p.prefixed {
		prefix := host + remoterun.StreamMarks[p.request.Stream] + " "
		return p.altered.Prefixed(host, prefix, output, p.raw)
	}
	return p.altered.Verbatim(host, output, p.raw || remoterun.SavesExactly(p.env, output))
}
