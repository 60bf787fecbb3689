package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/ssm"
	"fleet/raftfsm/entry"
)

const (
	shellDocument   = "Fleet-RunShellScript"
	defaultDelivery = time.Minute
	leastDelivery   = entry.MinDeliverySeconds * time.Second
	sayWhatRunsHint = "fleet run --all -- uname -r"
)

// Words of --shell.
const (
	shellAuto       = "auto"
	shellSh         = "sh"
	shellBash       = "bash"
	shellPowerShell = "powershell"
)

var shells = []string{shellAuto, shellSh, shellBash, shellPowerShell}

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
			&cli.StringFlag{Name: "shell", Value: shellAuto,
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
		return false, usagef("%s %s: a comma is missing between hosts", l.hosts, word).withHint("fleet run %s,%s -- COMMAND", l.hosts, word)
	case l.hosts != "":
		return false, usagef("what should run on %s?", l.hosts).withHint("it begins after --: fleet run %s -- %s", l.hosts, strings.Join(args, " "))
	case !slices.ContainsFunc(l.flags, selects):
		l.hosts, l.flags = word, append(l.flags, "--node="+word)
		return true, nil
	case len(args) > 1 && args[1] == "--":
		return false, usagef("%s before -- is a host or a command? The flags say already on which hosts", word).
			withHint("one host more: --node %s; a command that begins so: put a -- before it", word)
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
		withHint("fleet run --all -- %s, or fleet run %s -- COMMAND; which hosts: %s", l.hosts, l.hosts, selectTargetsHint)
}

func (e *env) run(c *cli.Context) error {
	if err := errors.Join(checkAnswerFlags(c), e.checkCanary(c)); err != nil {
		return err
	}
	if c.IsSet("document") {
		if err := documentWords(c); err != nil {
			return err
		}
	}
	s, words, err := readSelection(c)
	if err != nil {
		return err
	}
	req, err := e.sendRequest(c, words)
	if err != nil {
		return err
	}
	api, err := e.connect(c)
	if err != nil {
		return err
	}
	defer api.Close()
	if c.IsSet("document") {
		if err := e.bindAndWarn(c, api, c.String("document"), req); err != nil {
			return err
		}
	}
	if err := s.resolve(c, api); err != nil {
		return err
	}
	e.notes(s.notes)
	e.changedTargets(api, s.targets)
	if err := e.where(c, api, s); err != nil {
		return err
	}
	if err := e.onlyOnline(c, api, s); err != nil {
		return err
	}
	if req.DocumentName == patch.Document {
		if err := e.bindPatches(c, api, req, s.nodes); err != nil {
			return err
		}
		for flag, limit := range map[string]*string{"concurrency": &req.MaxConcurrency, "max-errors": &req.MaxErrors} {
			if !c.IsSet(flag) {
				*limit = "" // SSM's, for these
			}
		}
		patchPace(req, len(s.nodes))
	}
	s.fill(req)
	if b, err := json.Marshal(req); err == nil && len(b) > entry.MaxRequest {
		return fleet.Errorf(fleet.TooLarge, "what should run, its input and its %d named hosts are %s together: %s can travel with a command",
			len(s.nodes), size(uint64(len(b))), size(entry.MaxRequest)).
			WithHint("put the large file on the hosts another way, and run it there; or select the hosts by --label")
	}
	if !c.Bool("stdin") && waits(e.in) {
		e.notes([]string{"the standard input was not passed on: --stdin does that"})
	}
	return e.roll(c, api, req, s)
}

// sendRequest makes the request of what to run; where comes later.
func (e *env) sendRequest(c *cli.Context, words []string) (*ssm.SendCommandRequest, error) {
	if c.IsSet("document") {
		if c.IsSet("args") {
			return nil, usagef("--args cannot be used with --document").withHint("parameter values are always passed unchanged")
		}
		return documentRequest(c)
	}
	timeout, err := executionTimeout(c)
	if err != nil {
		return nil, err
	}
	if s := c.String("shell"); !slices.Contains(shells, s) {
		return nil, usagef("--shell %q is none of %s", s, strings.Join(shells, ", ")).
			withHint("another interpreter: a --script whose first line names it, such as #!/usr/bin/python3")
	}
	variables, err := e.variables(c)
	if err != nil {
		return nil, err
	}
	commands, shell, err := e.script(c, words)
	if err != nil {
		return nil, err
	}
	req := &ssm.SendCommandRequest{
		DocumentName: shellDocument, Parameters: map[string][]string{"commands": commands},
		Comment: c.String("comment"), RunAs: c.String("user"),
	}
	if err := deliverWithin(c, req); err != nil {
		return nil, err
	}
	if err := paceOf(c, req, fleet.Unlimited, fleet.Unlimited); err != nil {
		return nil, err
	}
	if timeout != nil {
		req.Parameters["executionTimeout"] = timeout
	}
	if len(variables) > 0 {
		req.Parameters["environment"] = variables
	}
	if shell != shellAuto {
		req.Parameters["shell"] = []string{shell}
	}
	if dir := c.String("workdir"); dir != "" {
		req.Parameters["workingDirectory"] = []string{dir}
	}
	return req, nameDocument(req)
}

// nameDocument says in the request, by its digest, which content of the
// document is meant: it is signed, so that no voter puts another in its place.
// Unless the request names a version, it picks the oldest that has its parameters.
func nameDocument(req *ssm.SendCommandRequest) error {
	asked := req.DocumentName
	if req.DocumentVersion != "" {
		asked += ":" + req.DocumentVersion
	}
	v, err := builtInDocument(withBuiltInVersion(asked, req.Parameters))
	if err != nil {
		return err
	}
	req.DocumentHash, req.DocumentHashType = v.SHA256, "Sha256"
	return nil
}

// needsNewerVoters reports whether SendCommand failed because the voters do not
// have the version of a built-in document that the request needs.
func needsNewerVoters(err error) bool { return errors.Is(err, client.ErrOldVoters) }

// executionTimeout is --timeout as the parameter of the built-in documents; nil
// when it is not given.
func executionTimeout(c *cli.Context) ([]string, error) {
	timeout, err := durationFlag(c, "timeout")
	switch {
	case err != nil || timeout == 0:
		return nil, err
	case timeout < document.MinTimeout || timeout > document.MaxTimeout:
		return nil, usagef("--timeout %s: from 5s to 48h", c.String("timeout"))
	}
	return []string{strconv.Itoa(int(timeout / time.Second))}, nil
}

// deliverWithin puts --deliver-within into a request: as voters of the first releases
// know it, where they do.
func deliverWithin(c *cli.Context, req *ssm.SendCommandRequest) error {
	deliver, err := durationFlag(c, "deliver-within")
	switch {
	case err != nil:
		return err
	case deliver == 0:
		deliver = defaultDelivery
	case deliver < leastDelivery:
		return usagef("--deliver-within %s is less than %s", deliver, leastDelivery).withHint("hosts that do not answer now are left out with --online")
	}
	if req.TimeoutSeconds = int(deliver / time.Second); req.TimeoutSeconds < entry.MinTimeoutSeconds {
		req.DeliverSeconds, req.TimeoutSeconds = req.TimeoutSeconds, 0
	}
	return nil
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
					withHint("to set it to nothing: --env NAME=")
			}
			v = name + "=" + value
			all[i] = v
		}
		if err := checkText(v); err != nil {
			return nil, usagef("--env %.64q: %s", name, err).withHint("bytes that are no text: encode them, for example with base64")
		}
	}
	if err := runcmd.CheckEnvironment(all); err != nil {
		return nil, usagef("--env: %s", err)
	}
	return all, nil
}

// checkText accepts what travels in JSON as it is: other bytes would silently
// become other ones.
func checkText(s string) error {
	if !utf8.ValidString(s) || strings.IndexByte(s, 0) >= 0 {
		return errors.New("it is not UTF-8 text without NUL")
	}
	return nil
}

// dryRun lists who would run a command.
func (e *env) dryRun(c *cli.Context, req *ssm.SendCommandRequest, nodes []fleet.NodeView) error {
	return e.print(c, result{value: fleet.DescribeNodesResult{Nodes: nodes}, names: nodeNames(nodes), table: func(w io.Writer) {
		t := newTable("NAME", "ID", "LABELS")
		slices.SortFunc(nodes, func(a, b fleet.NodeView) int { return naturalCompare(a.Name, b.Name) })
		for _, n := range nodes {
			t.add(n.Name, string(n.InstanceId), labelText(n.Labels))
		}
		t.write(w)
		text := count(len(nodes), "host") + " would run it"
		if pace := paceText(req.MaxConcurrency, req.MaxErrors, len(nodes)); pace != "" {
			text += ": " + pace
		}
		fmt.Fprintln(e.err, text)
	}})
}
