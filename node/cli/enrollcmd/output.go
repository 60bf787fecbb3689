package enrollcmd

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/enroll"
	"fleet/node/spec/nodeset"
)

// progress is an enroll.Observer. It prints a line for each step, and on a terminal a counter below it.
type progress struct {
	env   *cmdenv.Env
	show  func(string)
	clear func()
}

func newProgress(env *cmdenv.Env) *progress {
	p := &progress{env: env}
	p.show, p.clear = env.Progress()
	return p
}

func (p *progress) Progress(step string, done, total int) {
	if done == 0 {
		p.Note(step + " " + display.Count(total, "host"))
	}
	p.show(fmt.Sprintf("  %d of %d", done, total))
}

func (p *progress) Note(text string) {
	p.clear()
	p.env.Say(text)
}

func (p *progress) Warn(warnings []fleet.Warning) {
	p.clear()
	p.env.WarningLines(warnings)
}

func printResult(env *cmdenv.Env, c *cli.Context, result *enroll.Result) error {
	writeFailures(env.Err, result)

	var succeeded []string
	for _, host := range result.Hosts {
		if host.State != enroll.Failed && host.State != enroll.Unfinished {
			succeeded = append(succeeded, host.Name)
		}
	}

	dryRun := cmdenv.Opt.DryRun.Get(c)
	writeSummary := func(w io.Writer) { fmt.Fprintln(w, display.EscapeCell(summary(result, dryRun))) }
	if err := env.Print(c, cmdenv.Result{Value: result, Names: succeeded, Table: writeSummary}); err != nil {
		return err
	}

	if len(succeeded) < len(result.Hosts) && !dryRun {
		env.Say("repeat the command to finish the remaining hosts")
	}
	return nil
}

// writeFailures writes each distinct failure once, below its hosts.
func writeFailures(w io.Writer, result *enroll.Result) {
	var texts []string
	hosts := map[string][]string{}
	for _, host := range result.Hosts {
		if host.State != enroll.Failed {
			continue
		}
		text := host.Error
		if host.Hint != "" {
			text += "\nhint: " + host.Hint
		}
		if !slices.Contains(texts, text) {
			texts = append(texts, text)
		}
		hosts[text] = append(hosts[text], host.Host)
	}

	for _, text := range texts {
		fmt.Fprintf(w, "%s failed\n", display.EscapeCell(nodeset.Fold(hosts[text])))
		for line := range strings.SplitSeq(display.WithoutSecrets(text), "\n") {
			fmt.Fprintf(w, "  %s\n", display.EscapeCell(strings.TrimSpace(line)))
		}
	}
}

// stateWords is in the order of the summary.
var stateWords = []struct {
	state enroll.State
	words string
}{
	{enroll.Joined, "joined"},
	{enroll.Ready, "ready to join"},
	{enroll.Member, "already enrolled"},
	{enroll.Unfinished, "unfinished"},
}

// summary returns a line such as "29 joined, 1 failed (web12); 3 voters; a test command ran on 29".
func summary(result *enroll.Result, dryRun bool) string {
	var counts []string
	for _, row := range stateWords {
		if n := len(result.In(row.state)); n > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", n, row.words))
		}
	}
	if failed := result.In(enroll.Failed); len(failed) > 0 {
		counts = append(counts, fmt.Sprintf("%d failed (%s)", len(failed), nodeset.Fold(failed)))
	}
	line := strings.Join(counts, ", ")

	if dryRun {
		return line + "; nothing was changed"
	}
	if result.Voters > 0 {
		line += "; " + display.Count(result.Voters, "voter")
	}
	if tested := len(result.In(enroll.Joined)) + len(result.In(enroll.Member)); tested > 0 {
		line += fmt.Sprintf("; a test command ran on %d", tested)
	}
	return line
}
