package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

var shells = []string{run.Auto, run.Sh, run.Bash, run.PowerShell}

func (e *env) runCommand() *cli.Command {
	e.offer(oneOf(), "run *")
	e.offer(oneOf(shells...), "SHELL")
	e.offer(oneOf(argsModes...), "MODE")
	return leaf(&cli.Command{
		Name: "run", Category: categoryDaily, ArgsUsage: "SET [FLAGS] -- COMMAND...  |  run FLAGS [--] COMMAND...", Usage: "run a command on hosts and show the results",
		Description: `Runs a command on the selected hosts, as root by default. Put the command after --.
If flags select the hosts, it may also start at the first word that is not a flag.
All later words, including flags, belong to the command.

A single quoted word is a script for each host's shell. If there are several words
and one has spaces or shell syntax, choose a mode: --args exact passes each word
unchanged, and --args join joins them for the shell, as ssh does. Without a mode,
fleet guesses and prints on stderr what the hosts will run.

Without a command, the script is read from --script (its arguments follow --) or from
redirected stdin. The command gets no input unless you pass --stdin.

Select hosts with --all, --node, --target or --label, and remove some with --exclude.
--node takes names, IDs and ClusterShell node sets: web[01-20], web[1-9/2],
rack[1-2]n[01-04], web*, @* (all) and @NAME (a saved target). Combine sets with ","
(union), "!" (difference), "&" (intersection) and "^" (symmetric difference), and
quote them for your shell. --label KEY=A,B matches either value and KEY alone any
value; repeated labels must all match.

Identical results are shown once, with their hosts, followed by totals and advice for
each failure. --diff compares results with the most common one. --no-fold shows each
result when its host finishes, and --live streams output. Both prefix lines with
"HOST:" for stdout and "HOST!" for stderr.

--document NAME runs a document ("fleet document ls") with KEY=VALUE arguments as its
parameters. NAME:VERSION overrides the default version.

The script gets a minimal environment (PATH, HOME, LANG and variables that identify
the command and host) plus --env values, passed unchanged. These are stored with the
command, where other operators can read them: do not use them for secrets.

--concurrency limits how many hosts run at a time. All hosts accept the command and
wait; one starts first, then two more for each that starts, up to the limit. A host
that goes offline keeps its concurrency slot until its timeout. Once --max-errors is
exceeded, running hosts finish and the rest end as Terminated.

--request ROLE sends the command to the approvers of one of your roles. It runs on the
hosts selected now once they agree, even if you have detached; offline hosts are skipped
unless you pass --deliver-within.

The command keeps running if the client exits. On a terminal, Ctrl-C asks whether to
cancel or detach; otherwise it detaches. Reattach with "fleet command attach".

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
  fleet run db1 --request db-admin --reason 'stuck vacuum' -- systemctl restart postgresql

Exit codes: 0 success, 1 request failed or wait interrupted, 2 some hosts failed,
3 no quorum, 4 permission denied, 5 output incomplete, 64 usage error`,
		Flags: flags(selectFlags(), []cli.Flag{
			&cli.StringFlag{Name: "timeout", Usage: "kill the command on a host after `DURATION`, 5s to 48h (default 1h)"},
			&cli.StringFlag{Name: "script", Usage: "run the script in `FILE` (- for stdin); the words after -- are its arguments"},
			&cli.BoolFlag{Name: "stdin", Aliases: []string{"i"}, Usage: "send stdin, up to 96 KiB, to the command on every host"},
			&cli.StringFlag{Name: "shell", Value: run.Auto,
				Usage: "`SHELL` to use: auto, sh, bash or powershell; auto is the #! line or /bin/sh, and PowerShell on Windows"},
			&cli.GenericFlag{Name: "env", Aliases: []string{"e"}, Value: &rawValues{}, Usage: "set the environment variable `NAME=VALUE`; NAME alone passes its local value; repeatable"},
			&cli.StringFlag{Name: "user", Aliases: []string{"u"}, Usage: "run as `USER` instead of root"},
			&cli.StringFlag{Name: "workdir", Usage: "run in `DIRECTORY`, absolute or relative to the user's home (default: the home directory)"},
			&cli.StringFlag{Name: "comment", Usage: "`TEXT` to store with the command"},
			&cli.StringSliceFlag{Name: "notify", Usage: "report the result to the notification `NAME` (\"fleet notify ls\"), even if you detach; repeatable"},
			&cli.StringFlag{Name: "where", Usage: "keep only the selected hosts that this inventory `SQL` query returns: \"application WHERE name = 'nginx'\""},
		}, argsFlag(), documentFlags(), paceFlags("all"), sendFlags(), rolloutFlags(), requestRoleFlags(), answerFlags(), outputFlag(), clientFlags()),
	}, 0, -1, e.run)
}

// sendFlags say how a command is sent.
func sendFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "deliver-within", Value: "60s",
			Usage: "skip hosts that are not reached within `DURATION` (5s or more) of sending, or of getting a concurrency slot (default 60s)"},
		&cli.BoolFlag{Name: "detach", Usage: "print the command ID and do not wait for results"},
		&cli.BoolFlag{Name: "dry-run", Usage: "list the target hosts without running anything"},
		&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not prompt; on a terminal, fleet prompts for 51 or more hosts (ask-from in the voters' fleet.yaml)"},
	}
}

// runWord looks at the first of args, a word without a dash before it. Where no flag
// has said on which hosts, it says so, as --node does; else the command begins with it,
// and it is not ours.
func (l *line) runWord(args []string) (ours bool, err error) {
	word, dashes := args[0], slices.Contains(args, "--")
	switch {
	case l.hosts != "" && dashes:
		return false, usagef("%s %s: separate hosts with a comma", l.hosts, word).WithHint("fleet run %s,%s -- COMMAND", l.hosts, word)
	case l.hosts != "":
		hint := fmt.Sprintf("put the command after --: fleet run %s -- %s", l.hosts, strings.Join(args, " "))
		if info, err := os.Stat(word); err == nil && info.Mode().IsRegular() {
			hint += fmt.Sprintf("; to run the local file: fleet run %s --script %s", l.hosts, word)
		}
		return false, usagef("no command specified for %s", l.hosts).WithHint("%s", hint)
	case !slices.ContainsFunc(l.flags, selects):
		l.hosts, l.flags = word, append(l.flags, "--node="+word)
		return true, nil
	case len(args) > 1 && args[1] == "--":
		return false, usagef("ambiguous argument %s before --: the flags already select hosts", word).
			WithHint("if it is a host, use --node %s; if it starts the command, put -- before it", word)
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
	return usagef("%s: specify both target hosts and a command", l.hosts).
		WithHint("fleet run --all -- %s, or fleet run %s -- COMMAND; select hosts with %s", l.hosts, l.hosts, selectTargetsHint)
}

func (e *env) run(c *cli.Context) error {
	role, reason, err := requestedRole(c, "canary", "pause", "comment", "notify")
	if err != nil {
		return err
	}
	if err := errors.Join(checkAnswerFlags(c), e.checkCanary(c)); err != nil {
		return err
	}
	build := e.scriptToRun
	if c.IsSet("document") {
		if err := documentWords(c); err != nil {
			return err
		}
		build = documentToRun
	} else if c.IsSet("param-from") {
		return usagef("--param-from requires --document")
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
	notes, err := command.BindDocument(c.Context, api)
	if e.notes(notes); err != nil {
		return err
	}
	selector.For, selector.Role = command.Permission(), role
	hosts, err := targets.Resolve(c.Context, api, selector)
	if err != nil {
		return err
	}
	e.notes(hosts.Notes)
	if e.errTTY {
		e.notes(e.store().ChangedTargets(api, hosts.Saved))
	}
	if err := e.where(c, api, hosts); err != nil {
		return err
	}
	if err := e.onlyOnline(c, api, hosts); err != nil {
		return err
	}
	notes, err = command.Bind(c.Context, api, hosts)
	if e.notes(notes); err != nil {
		return err
	}
	if !c.Bool("stdin") && waits(e.in) {
		e.notes([]string{"stdin was not sent to the hosts; use --stdin to send it"})
	}
	if role != "" && !c.Bool("dry-run") {
		return e.requestRun(c, api, command, role, reason)
	}
	return e.launch(c, api, command)
}

// scriptToRun returns the command for a script and its flags.
func (e *env) scriptToRun(c *cli.Context, options run.Options) (*run.Command, error) {
	timeout, err := run.ParseTimeout(c.String("timeout"))
	if err != nil {
		return nil, err
	}
	if s := c.String("shell"); !slices.Contains(shells, s) {
		return nil, usagef("invalid --shell %q: expected one of %s", s, strings.Join(shells, ", ")).
			WithHint("for another interpreter, use a --script that starts with a line such as #!/usr/bin/python3")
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
			return nil, usagef("--%s cannot be used with --document", flag).WithHint("list its parameters with: fleet document show %s", c.String("document"))
		}
	}
	parameters, err := documentParameters(c)
	return run.Document(c.String("document"), parameters, options), err
}

// runOptions reads the flags that scripts, documents and reruns share.
func runOptions(c *cli.Context) (o run.Options, err error) {
	o = run.Options{User: c.String("user"), Comment: c.String("comment"), Concurrency: c.String("concurrency"), MaxErrors: c.String("max-errors")}
	if o.Notify, err = notifyOption(c); err != nil {
		return o, err
	}
	if c.IsSet("deliver-within") {
		if o.DeliverWithin, err = durationFlag(c, "deliver-within"); err != nil {
			return o, err
		}
	}
	if o.DeliverWithin != 0 && o.DeliverWithin < run.MinDelivery {
		return o, usagef("invalid --deliver-within %s: expected at least %s", o.DeliverWithin, run.MinDelivery).WithHint("to skip offline hosts, use --online")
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
				return nil, usagef("invalid --env %.64q: expected NAME=VALUE or the name of a variable that is set locally", name).
					WithHint("to set an empty value, use --env NAME=")
			}
			v = name + "=" + value
			all[i] = v
		}
		if err := operator.CheckText(v); err != nil {
			return nil, usagef("invalid --env %.64q: %s", name, err).WithHint("encode binary data, for example with base64")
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
		slices.SortFunc(nodes, targets.ByName)
		writeHosts(w, nodes)
		text := count(len(nodes), "host") + " would run it"
		concurrency, maxErrors := command.Limits()
		if pace := paceText(concurrency, maxErrors, len(nodes)); pace != "" {
			// The wording of paceText is fixed because "command show" prints it on stdout.
			text += ": " + strings.NewReplacer("all at once when the first ones have begun", "no concurrency limit",
				", whatever fails", "; continues after failures", ", until one fails", "; stops after the first failure",
				", until ", "; stops after ", " fail", " failures").Replace(pace)
		}
		fmt.Fprintln(e.err, text)
	}})
}
