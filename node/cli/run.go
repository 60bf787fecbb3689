package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

var shells = []string{run.Auto, run.Sh, run.Bash, run.PowerShell}

func (e *env) runCommand() *cli.Command {
	return leaf(&cli.Command{
		Name: "run", Category: categoryDaily, ArgsUsage: "SET [FLAGS] -- COMMAND...  |  run FLAGS [--] COMMAND...", Usage: "run a command on hosts and show every answer",
		Description: `The command stands after --; where flags say on which hosts, it may also begin at
the first word that is no flag. What follows is the command's, its flags too.

A single quoted word is a script for the shell of each host, run as root. If there
are several words and one has spaces or shell syntax, choose a mode: --args exact
passes each word unchanged, and --args join joins them for the shell, as ssh does.
Without a mode, fleet guesses and prints on stderr what the hosts will run.

Without a command it is read from --script, whose arguments follow --, or from the
standard input, if that is not a terminal. A command gets no input unless --stdin
brings it.

Which hosts: --all is every host. --node takes names, IDs and node sets as
ClusterShell writes them: web[01-20], web[1-9/2], rack[1-2]n[01-04], web* and
@* (all), @NAME for a saved target; "," adds, "!" takes away, "&" keeps what is in both, "^" what is in one.
--label KEY=VALUE selects by label: KEY=A,B is either, KEY alone any value;
repeated labels must all hold. --exclude takes hosts away from all of that. Quote a set for your shell.

A host's output comes when it is done, or with --live. Equal answers are shown
once, with the names of their hosts; --diff shows how the others differ from the
largest group; --no-fold shows each answer when its host is done, each line after
the host's name (a "!" instead of the ":" marks the error stream). At the end
stand one line of totals, and who did not succeed with what to do.

--document NAME runs a document ("fleet document ls") instead of a command: words
KEY=VALUE are its parameters. NAME:VERSION is another version than the one that
counts.

The script gets a small environment of its own (PATH, HOME, LANG and what says
which command and host it is) and what --env adds: values arrive byte for byte,
whatever they hold. They are kept with the command, for every operator to read:
they are no place for secrets.

--concurrency runs it on some hosts at a time, --max-errors ends that when too
many have failed: those that run go on, the others end as Terminated. All hosts
take the command at once and wait; the first to run is one alone, then two more
for each that begins, up to the limit. A host that falls silent in its turn keeps
its place until its time is over, so that there are never more.

The command is a decided thing of its own: Ctrl-C on a terminal asks whether to
cancel it or only to stop waiting; elsewhere it stops waiting. The command goes
on unless it is cancelled, and "fleet command attach" waits for it again.

Examples:
  fleet run --all -- uname -r
  fleet run 'web[01-20]!web07' -- systemctl is-active nginx
  fleet run --label env=prod --label role=web,api --diff -- cat /etc/resolv.conf
  fleet run --node web1,web2 --timeout 10m -- 'apt-get update && apt-get -y upgrade'
  fleet run web1 --args exact -- rmdir '/tmp/Tom & Jerry'
  fleet run --label role=web --concurrency 10% --max-errors 2 -- apt-get -y upgrade
  fleet run --all --exclude db1 --env "WHO=$USER" --script ./check.sh -- --verbose
  fleet run 'web*' --stdin -- tee /etc/motd < motd
  fleet run 'web*' --document rotate-logs Days=7

Exit codes: 0 all succeeded, 1 the request failed or the waiting ended,
2 some hosts did not succeed, 3 no quorum, 4 not allowed, 5 output is missing, 64 usage`,
		Flags: flags(selectFlags(), []cli.Flag{
			&cli.StringFlag{Name: "timeout", Usage: "end it on a host after `DURATION`, 5s to 48h (default 1h)"},
			&cli.StringFlag{Name: "script", Usage: "run `FILE` instead of a command; - is the standard input. What follows -- are its arguments"},
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i"}, Usage: "give it the standard input of fleet, on every host all of it, up to 96 KiB"},
			&cli.StringFlag{Name: "shell", Value: run.Auto,
				Usage: "`SHELL` that runs it: auto, sh, bash or powershell; auto is /bin/sh or what the first line names (#!), on Windows PowerShell"},
			&cli.GenericFlag{Name: "env", Aliases: []string{"e"}, Value: &rawValues{}, Usage: "set a variable `NAME=VALUE` for it; NAME alone has its value here; may be repeated"},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run as `USER` of the host instead of root"},
			&cli.StringFlag{Name: "workdir", Usage: "begin in `DIRECTORY` of the host, absolute or below the home of its user (the default)"},
			&cli.StringFlag{Name: "comment", Usage: "`TEXT` that is kept with the command"},
			&cli.StringFlag{Name: "where", Usage: "of those hosts, only the ones that fleet query finds with this `SQL`: \"application WHERE name = 'nginx'\""},
		}, argsFlag(), documentFlags(), paceFlags("all"), sendFlags(), rolloutFlags(), answerFlags(), outputFlag(), clientFlags()),
	}, 0, -1, e.run)
}

// sendFlags say how a command is sent.
func sendFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "deliver-within", Value: "60s",
			Usage: "do not start it on hosts that are not reached within `DURATION`, 5s or more, of sending it and of their turn (default 60s)"},
		&cli.BoolFlag{Name: "detach", Usage: "do not wait for answers; print the command's ID"},
		&cli.BoolFlag{Name: "dry-run", Usage: "list the hosts that would run it, and stop"},
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask; else it does on a terminal, from 51 hosts on or what ask-from in the fleet.yaml of the voters says"},
	}
}

// runWord looks at the first of args, a word without a dash before it. Where no flag
// has said on which hosts, it says so, as --node does; else the command begins with it,
// and it is not ours.
func (l *line) runWord(args []string) (ours bool, err error) {
	word, dashes := args[0], slices.Contains(args, "--")
	switch {
	case l.hosts != "" && dashes:
		return false, usagef("%s %s: a comma is missing between hosts", l.hosts, word).WithHint("fleet run %s,%s -- COMMAND", l.hosts, word)
	case l.hosts != "":
		return false, usagef("what should run on %s?", l.hosts).WithHint("it begins after --: fleet run %s -- %s", l.hosts, strings.Join(args, " "))
	case !slices.ContainsFunc(l.flags, selects):
		l.hosts, l.flags = word, append(l.flags, "--node="+word)
		return true, nil
	case len(args) > 1 && args[1] == "--":
		return false, usagef("%s before -- is a host or a command? The flags say already on which hosts", word).
			WithHint("one host more: --node %s; a command that begins so: put a -- before it", word)
	}
	return false, nil
}

// checkRun refuses a word in the place of the hosts that nothing follows which could
// run there: it may be the command, and the hosts forgotten.
func (l *line) checkRun() error {
	brings := func(flag string) bool {
		return strings.HasPrefix(flag, "--script=") || strings.HasPrefix(flag, "--document=")
	}
	if l.hosts == "" || l.dashes || slices.ContainsFunc(l.flags, brings) {
		return nil
	}
	return usagef("%s: on which hosts, or what?", l.hosts).
		WithHint("fleet run --all -- %s, or fleet run %s -- COMMAND; which hosts: %s", l.hosts, l.hosts, selectTargetsHint)
}

func (e *env) run(c *cli.Context) error {
	if err := errors.Join(checkAnswerFlags(c), e.checkCanary(c)); err != nil {
		return err
	}
	build := e.scriptToRun
	if c.IsSet("document") {
		if err := documentWords(c); err != nil {
			return err
		}
		build = documentToRun
	}
	selector, err := readSelection(c)
	if err != nil {
		return err
	}
	options, err := runOptions(c)
	if err != nil {
		return err
	}
	command, err := build(c, options)
	if err != nil {
		return err
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	hosts, err := targets.Resolve(c.Context, api, selector)
	if err != nil {
		return err
	}
	e.notes(hosts.Notes)
	e.changedTargets(api, hosts.Saved)
	if err := e.where(c, api, hosts); err != nil {
		return err
	}
	if err := e.onlyOnline(c, api, hosts); err != nil {
		return err
	}
	notes, err := command.Bind(c.Context, api, hosts)
	if e.notes(notes); err != nil {
		return err
	}
	if !c.Bool("stdin") && waits(e.in) {
		e.notes([]string{"the standard input was not passed on: --stdin does that"})
	}
	return e.launch(c, api, command)
}

// scriptToRun returns the command for a script and its flags.
func (e *env) scriptToRun(c *cli.Context, options run.Options) (*run.Command, error) {
	timeout, err := executionTimeout(c)
	if err != nil {
		return nil, err
	}
	if s := c.String("shell"); !slices.Contains(shells, s) {
		return nil, usagef("--shell %q is none of %s", s, strings.Join(shells, ", ")).
			WithHint("another interpreter: a --script whose first line names it, such as #!/usr/bin/python3")
	}
	variables, err := e.variables(c)
	if err != nil {
		return nil, err
	}
	s, err := e.script(c)
	if err != nil {
		return nil, err
	}
	s.Env, s.Workdir, s.Timeout = variables, c.String("workdir"), timeout
	return run.Shell(s, options)
}

// documentToRun returns the command for --document.
func documentToRun(c *cli.Context, options run.Options) (*run.Command, error) {
	if c.IsSet("args") {
		return nil, usagef("--args cannot be used with --document").WithHint("parameter values are always passed unchanged")
	}
	for _, flag := range []string{"script", "shell", "env", "workdir", "timeout"} {
		if c.IsSet(flag) {
			return nil, usagef("--%s is for a command, and --document says itself what runs", flag).WithHint("what it takes: fleet document show %s", c.String("document"))
		}
	}
	parameters, err := documentParameters(c)
	return run.Document(c.String("document"), parameters, options), err
}

// executionTimeout returns --timeout, or 0 if it is not given.
func executionTimeout(c *cli.Context) (time.Duration, error) {
	timeout, err := durationFlag(c, "timeout")
	if err == nil && timeout != 0 && (timeout < document.MinTimeout || timeout > document.MaxTimeout) {
		err = usagef("--timeout %s: from 5s to 48h", c.String("timeout"))
	}
	return timeout, err
}

// runOptions reads the flags that scripts, documents and reruns share.
func runOptions(c *cli.Context) (o run.Options, err error) {
	o = run.Options{User: c.String("user"), Comment: c.String("comment"), Concurrency: c.String("concurrency"), MaxErrors: c.String("max-errors")}
	if c.IsSet("deliver-within") {
		if o.DeliverWithin, err = durationFlag(c, "deliver-within"); err != nil {
			return o, err
		}
	}
	if o.DeliverWithin != 0 && o.DeliverWithin < run.MinDelivery {
		return o, usagef("--deliver-within %s is less than %s", o.DeliverWithin, run.MinDelivery).WithHint("hosts that do not answer now are left out with --online")
	}
	return o, checkPace(c)
}

// rawValues is a flag that may be repeated and keeps each value as it is. The
// library's own lists trim spaces, and replace what is not UTF-8.
type rawValues []string

// copied is what the library sets under the other names of the flag, whose
// value is this same one. No argument can hold a NUL.
const copied = "\x00"

func (r *rawValues) Set(s string) error {
	if s != copied {
		*r = append(*r, s)
	}
	return nil
}
func (r *rawValues) String() string    { return "" }
func (r *rawValues) Serialize() string { return copied }

// variables reads --env and checks it as the hosts will. A name alone is for values that
// "ps" shall not show.
func (e *env) variables(c *cli.Context) ([]string, error) {
	values, ok := c.Generic("env").(*rawValues)
	if !ok {
		return nil, nil
	}
	all := slices.Clone(*values)
	for i, v := range all {
		name, _, ok := strings.Cut(v, "=")
		if !ok {
			value := e.getenv(name)
			if value == "" {
				return nil, usagef("--env %.64q is not NAME=VALUE, and no variable that is set here", name).
					WithHint("to set it to nothing: --env NAME=")
			}
			v = name + "=" + value
			all[i] = v
		}
		if err := operator.CheckText(v); err != nil {
			return nil, usagef("--env %.64q: %s", name, err).WithHint("bytes that are no text: encode them, for example with base64")
		}
	}
	if err := runcmd.CheckEnvironment(all); err != nil {
		return nil, usagef("--env: %s", err)
	}
	return all, nil
}

// dryRun lists who would run a command.
func (e *env) dryRun(c *cli.Context, command *run.Command) error {
	nodes := command.Nodes
	return e.print(c, result{value: fleet.DescribeNodesResult{Nodes: nodes}, names: targets.IDs(nodes), table: func(w io.Writer) {
		t := newTable("NAME", "ID", "LABELS")
		slices.SortFunc(nodes, targets.ByName)
		for _, n := range nodes {
			t.add(n.Name, string(n.InstanceId), labelText(n.Labels))
		}
		t.write(w)
		text := count(len(nodes), "host") + " would run it"
		concurrency, maxErrors := command.Limits()
		if pace := paceText(concurrency, maxErrors, len(nodes)); pace != "" {
			text += ": " + pace
		}
		fmt.Fprintln(e.err, text)
	}})
}
