package enrollcmd

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/enroll"
	"fleet/node/spec/nodeset"
)

// progress is an enroll.Observer. It prints a line for each step, and on a terminal a counter below it.
type progress struct {
	env   *cmdenv.Env
	show  func(string)
	clear func()

	warnings []fleet.Warning // held back, so that the failures come first
	reported map[string]bool // the hosts whose failures have been written
}

func newProgress(env *cmdenv.Env) *progress {
	p := &progress{env: env, reported: map[string]bool{}}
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

func (p *progress) Warn(warnings []fleet.Warning) { p.warnings = append(p.warnings, warnings...) }

// reportProblems writes the failures and then the warnings that it has not written yet. result may be nil.
func (p *progress) reportProblems(result *enroll.Result) {
	p.clear()
	if result != nil {
		p.writeFailures(result)
	}
	p.env.WarningLines(p.warnings)
	p.warnings = nil
}

// writeFailures writes each distinct failure once, below its hosts.
func (p *progress) writeFailures(result *enroll.Result) {
	groups := groupHosts(result, func(host enroll.HostResult) (texts []string) {
		if host.State != enroll.Failed || p.reported[host.Host] {
			return nil
		}
		p.reported[host.Host] = true
		if host.Hint == "" {
			return []string{host.Error}
		}
		return []string{host.Error + "\nhint: " + host.Hint}
	})

	const indent = "  "
	for _, group := range groups {
		p.env.Say(group.hosts + " failed")
		for line := range strings.SplitSeq(display.WithoutSecrets(group.text), "\n") {
			fmt.Fprintln(p.env.Err, indent+p.env.Wrap(len(indent), display.EscapeCell(strings.TrimSpace(line))))
		}
	}
}

// A hostGroup is the hosts to which a text applies.
type hostGroup struct {
	text  string
	hosts string // a node set
}

// groupHosts returns each text of the hosts once, in the order of its first appearance.
func groupHosts(result *enroll.Result, textsOf func(enroll.HostResult) []string) []hostGroup {
	var texts []string
	hosts := map[string][]string{}
	for _, host := range result.Hosts {
		for _, text := range textsOf(host) {
			if hosts[text] == nil {
				texts = append(texts, text)
			}
			hosts[text] = append(hosts[text], host.Host)
		}
	}
	return operator.Map(texts, func(text string) hostGroup { return hostGroup{text, nodeset.Fold(hosts[text])} })
}

// writeLabelChanges reports each change of a member's labels.
func writeLabelChanges(env *cmdenv.Env, result *enroll.Result, dryRun bool) {
	set, removed := "set the label", "removed the label"
	if dryRun {
		set, removed = "would set the label", "would remove the label"
	}

	for _, group := range groupHosts(result, func(host enroll.HostResult) []string { return host.AllChanges().Labels }) {
		if strings.Contains(group.text, "=") {
			env.Say(fmt.Sprintf("%s: %s %s", group.hosts, set, group.text))
		} else {
			env.Say(fmt.Sprintf("%s: %s %s", group.hosts, removed, strings.TrimSuffix(group.text, "-")))
		}
	}
}

func printResult(env *cmdenv.Env, c *cli.Context, result *enroll.Result, summary string) error {
	var succeeded []string
	for _, host := range result.Hosts {
		if host.State != enroll.Failed && host.State != enroll.Unfinished {
			succeeded = append(succeeded, cmp.Or(host.Name, host.Host))
		}
	}

	dryRun := cmdenv.Opt.DryRun.Get(c)
	writeSummary := func(w io.Writer) { fmt.Fprintln(w, display.EscapeCell(summary)) }
	if err := env.Print(c, cmdenv.Result{Value: result, Names: succeeded, Table: writeSummary}); err != nil {
		return err
	}

	switch {
	case dryRun || len(succeeded) == len(result.Hosts):
	case len(result.In(enroll.Failed)) > 0:
		env.Say("once you have fixed the cause, repeat the command to finish")
	default:
		env.Say("repeat the command to finish the remaining hosts")
	}
	return nil
}

// A stateWord names a state in a summary.
type stateWord struct {
	state enroll.State
	words string
}

// countStates returns a text such as "29 joined, 1 failed (web12)".
func countStates(result *enroll.Result, order ...stateWord) string {
	var counts []string
	for _, row := range append(order, stateWord{enroll.Unfinished, "unfinished"}) {
		if n := len(result.In(row.state)); n > 0 {
			counts = append(counts, fmt.Sprintf("%d %s", n, row.words))
		}
	}
	if failed := result.In(enroll.Failed); len(failed) > 0 {
		counts = append(counts, fmt.Sprintf("%d failed (%s)", len(failed), nodeset.Fold(failed)))
	}
	return strings.Join(counts, ", ")
}

// summary returns a line such as "29 joined, 1 failed (web12); 3 voters; a test command ran on 29".
func summary(result *enroll.Result, dryRun bool) string {
	line := countStates(result,
		stateWord{enroll.Joined, "joined"}, stateWord{enroll.Ready, "ready to join"}, stateWord{enroll.Member, "already enrolled"})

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
