package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/feature/patch"
	"fleet/node/fleet"
	"fleet/node/spec/definition"
	"fleet/node/ssm"
)

const patchExits = `

Exit codes: 0 done, 1 the request failed, 2 some hosts did not succeed,
3 no quorum, 4 not allowed, 64 usage`

func (e *env) patchCommand() *cli.Command {
	with := func(groups ...[]cli.Flag) []cli.Flag {
		return flags(append([][]cli.Flag{selectFlags()}, append(groups, outputFlag(), clientFlags())...)...)
	}
	wait := func() []cli.Flag {
		return []cli.Flag{&cli.StringFlag{Name: "timeout", Usage: "end it on a host after `DURATION`, 1m to 48h (default 30m)"}}
	}
	what := func() []cli.Flag {
		return []cli.Flag{
			&cli.StringFlag{Name: "only", Usage: "only the patches `PATTERN`, whatever the baseline says: packages, advisories, CVEs; several with commas"},
			&cli.StringFlag{Name: "baseline", Usage: "the baseline `NAME`, instead of those that the hosts have"},
			&cli.StringFlag{Name: "allow-remove", Usage: "allow removing the packages `PATTERN` if an update conflicts with them; comma-separated"},
			&cli.StringFlag{Name: "reboot", Value: "if-needed", Usage: "reboot hosts `WHEN`: if-needed or never (default if-needed)"},
		}
	}
	return &cli.Command{
		Name: "patch", Aliases: []string{"patches"}, Category: categoryNouns, Usage: "which hosts miss which patches, and install them a few hosts at a time",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "status", Aliases: []string{"ls", "list"}, ArgsUsage: "[SET]", Usage: "who misses what, how severe, since when",
				Description: `Shows the result of each host's last scan or installation, without contacting it.
A host is unknown if it was never scanned, is offline, has sources that cannot answer
its baseline, or has changed since the scan. The exit code does not depend on the
result; for that, use "fleet compliance --patches --strict".

Examples:
  fleet patch status
  fleet patch status --label env=prod --max-age 7d
  fleet patch status --at 2026-11-30 -o csv` + patchExits,
				Flags: flags(selectFlags(), []cli.Flag{e.atFlag(), maxAgeFlag()}, rowsFlag(), clientFlags()),
			}, 0, 1, e.patchStatus),
			leaf(&cli.Command{
				Name: "scan", ArgsUsage: "[SET]", Usage: "look on hosts which patches are missing",
				Description: `Each host reads the lists of its own mirrors and compares them with its baseline
("fleet baseline --help"). Nothing is installed. Without a SET it is every host.
The exit code is 2 if any host is unknown.

Examples:
  fleet patch scan
  fleet patch scan 'web[01-20]'` + patchExits,
				Flags: with(wait()),
			}, 0, 1, func(c *cli.Context) error { return e.patchScan(c, false) }),
			leaf(&cli.Command{
				Name: "plan", ArgsUsage: "[SET]", Usage: "show what \"fleet patch install\" would install where, and in which order",
				Description: `Scans the hosts and lists every upgrade, new package, removal and expected reboot.
With --baseline, --only or --allow-remove it is a preview and leaves their status as it is.

Examples:
  fleet patch plan --label env=prod
  fleet patch plan --all --only openssl` + patchExits,
				Flags: with(what(), phaseFlags("patch"), wait()),
			}, 0, 1, func(c *cli.Context) error { return e.patchScan(c, true) }),
			leaf(&cli.Command{
				Name: "install", ArgsUsage: "SET", Usage: "install missing patches, a few hosts first",
				Description: `First come the canaries, then --concurrency of the others at a time, then the voters
one by one, the leader last. Hosts with the same label "cluster" are never patched
at once. When more than --max-errors hosts have failed, nothing more begins. A host
has failed too when a service that ran before does not run afterwards.

Old configuration files are kept, and new ones listed for merging. Each host plans as
"fleet patch plan" does, and installs, removes and reboots only according to that plan.

--before is a script that takes a host out of service, --after one that puts it back:
it runs whenever --before began, also after a crash or a restart.

Given again it goes on where it stopped: what is installed is not missing any more.

Examples:
  fleet patch install --label env=prod --canary 2
  fleet patch install web1 --only openssl --reboot never
  fleet patch install --all --before ./drain.sh --after ./undrain.sh --yes` + patchExits,
				Flags: with(what(), phaseFlags("patch"), []cli.Flag{
					&cli.StringFlag{Name: "before", Usage: "run the script `FILE` on a host before anything is installed there"},
					&cli.StringFlag{Name: "after", Usage: "and the script `FILE` when all is done"},
					&cli.StringFlag{Name: "watch", Value: "10s", Usage: "all services that ran before must have run for `DURATION`, up to 10m (default 10s; 60s on canaries)"},
					&cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not ask"},
				}, wait()),
			}, 0, 1, e.patchInstall),
			leaf(&cli.Command{
				Name: "show", Aliases: []string{"get"}, ArgsUsage: "HOST", Usage: "show the patches of one host",
				Description: "Example:\n  fleet patch show web1" + patchExits, Flags: flags(outputFlag(), clientFlags()),
			}, 1, 1, e.connected(e.patchShow)),
			leaf(&cli.Command{
				Name: "history", ArgsUsage: "[HOST]", Usage: "list installations and scans, newest first",
				Description: `With --packages, lists the packages that installations changed in the last year.

Examples:
  fleet patch history
  fleet patch history web1 --packages
  fleet patch history --packages --since 30d -o csv` + patchExits,
				Flags: flags([]cli.Flag{
					&cli.IntFlag{Name: "limit", Value: 20, Usage: "at most `N` lines (default 20 commands, or all packages)"},
					&cli.BoolFlag{Name: "packages", Usage: "list changed packages, with versions, operator and reboot"},
					&cli.StringFlag{Name: "since", Usage: "with --packages: only changes since `WHEN`: 2026-11-30, 12h or 30d (UTC)"},
				}, rowsFlag(), clientFlags()),
			}, 0, 1, e.connected(e.patchHistory)),
		},
	}
}

// patchHost is what is known of one host's patches.
type patchHost struct {
	InstanceId fleet.NodeID  `json:"InstanceId"`
	Name       string        `json:"Name"`
	CommandId  string        `json:"CommandId,omitempty"`
	Status     string        `json:"Status,omitempty"` // of the command there
	Reason     string        `json:"Reason,omitempty"`
	Report     *patch.Report `json:"Report,omitempty"` // absent: unknown
	Silent     bool          `json:"Silent,omitempty"` // the report is the last of a host that says nothing any more

	Compliance string   `json:"Compliance"` // COMPLIANT, NON_COMPLIANT or UNKNOWN
	PatchGroup string   `json:"PatchGroup,omitempty"`
	Legacy     bool     `json:"Legacy,omitempty"` // see patch.Report.Legacy
	Warnings   []string `json:"Warnings,omitempty"`
}

func newPatchHost(n fleet.NodeView) *patchHost {
	return &patchHost{InstanceId: n.InstanceId, Name: firstOf(n.Name, string(n.InstanceId)), PatchGroup: n.Labels[definition.PatchGroup]}
}

// untouched reports whether a command did nothing there.
func (h *patchHost) untouched() bool { return h.Status == "" || h.Status == fleet.Terminated.Details() }

// patching is one of these commands at work.
type patching struct {
	*env
	c     *cli.Context
	api   *client.Client
	hosts map[fleet.NodeID]*patchHost
	nodes []fleet.NodeView
}

// newPatching finds the hosts that are meant; without a word about that all of them, if
// they may be.
func (e *env) newPatching(c *cli.Context, all bool) (*patching, error) {
	if err := checkForm(c); err != nil {
		return nil, err
	}
	if set := c.Args().First(); set != "" {
		if err := c.Set("node", set); err != nil {
			return nil, err
		}
	}
	if all && !slices.ContainsFunc([]string{"all", "node", "target", "exclude", "label"}, c.IsSet) {
		if err := c.Set("all", "true"); err != nil {
			return nil, err
		}
	}
	s, _, err := readSelection(c)
	if err != nil {
		return nil, err
	}
	api, err := e.connect(c)
	if err != nil {
		return nil, err
	}
	p := &patching{env: e, c: c, api: api, hosts: map[fleet.NodeID]*patchHost{}}
	if err := s.resolve(c, api); err != nil {
		api.Close()
		return nil, err
	}
	e.notes(s.notes)
	if len(s.nodes) == 0 {
		api.Close()
		return nil, fleet.Errorf(fleet.NotFound, "no node matches").WithHint("see the labels: fleet node ls")
	}
	p.nodes = s.nodes
	for _, n := range s.nodes {
		p.hosts[n.InstanceId] = newPatchHost(n)
	}
	return p, nil
}

// sorted is the hosts by name.
func (p *patching) sorted() []*patchHost {
	return slices.SortedFunc(maps.Values(p.hosts), func(a, b *patchHost) int {
		return cmp.Or(naturalCompare(a.Name, b.Name), cmp.Compare(a.InstanceId, b.InstanceId))
	})
}

// parameters are those of every command of these.
func (p *patching) parameters(operation string) (map[string][]string, error) {
	params := map[string][]string{"Operation": {operation}, "Format": {"json"}}
	timeout, err := durationFlag(p.c, "timeout")
	switch {
	case err != nil:
		return nil, err
	case timeout != 0 && (timeout < time.Minute || timeout > 48*time.Hour):
		return nil, usagef("--timeout %s: from 1m to 48h", p.c.String("timeout"))
	case timeout != 0:
		params["executionTimeout"] = []string{strconv.Itoa(int(timeout / time.Second))}
	}
	if only := p.c.String("only"); only != "" {
		params["InstallOverrideList"] = []string{only}
	}
	if p.c.IsSet("only") && strings.Trim(p.c.String("only"), ", \t\r\n") == "" {
		return nil, usagef("--only names no patch").withHint("leave it out to install everything that the baseline approves")
	}
	if list := p.c.String("allow-remove"); list != "" {
		params["AllowRemove"] = []string{list}
	}
	if when := p.c.String("reboot"); when != "" || p.c.IsSet("reboot") {
		option, ok := map[string]string{"if-needed": "RebootIfNeeded", "never": "NoReboot"}[when]
		if !ok {
			return nil, usagef("--reboot %q is neither if-needed nor never", when)
		}
		params["RebootOption"] = []string{option}
	}
	if operation == patch.Scan && slices.ContainsFunc([]string{"only", "baseline", "allow-remove"}, p.c.IsSet) {
		params["Preview"] = []string{"true"}
	}
	if name := p.c.String("baseline"); name != "" {
		find := func() (*fleet.DefinitionView, error) { return findDefinition(p.c, p.api, baselines, name) }
		if definition.BuiltIn(name) {
			find = func() (*fleet.DefinitionView, error) { return builtInBaseline(name) }
		}
		v, err := find()
		if err != nil {
			return nil, err
		}
		params["Baselines"] = []string{patch.Carry(fmt.Sprintf("%s:%d", v.Name, v.Version), nil, v.Bytes())}
	}
	return params, nil
}

// run sends a command and takes the reports of hosts as they come.
func (p *patching) run(nodes []fleet.NodeView, req *ssm.SendCommandRequest, done func(*patchHost)) error {
	req.DocumentName = patch.Document
	if err := nameDocument(req); err != nil {
		return err
	}
	if err := p.bindPatches(p.c, p.api, req, nodes); err != nil {
		return err
	}
	(&selection{named: true, nodes: nodes}).fill(req)
	var sent ssm.SendCommandResult
	if err := p.api.Call(p.c.Context, "SendCommand", req, &sent); err != nil {
		return err
	}
	err := p.watch(sent.Command.CommandId, done)
	if err != nil {
		fmt.Fprintf(p.err, "it goes on without this terminal: fleet command attach %s, and then fleet patch status\n", sent.Command.CommandId)
	}
	return err
}

// maxRollout is how long a terminal waits while the quorum does not answer.
const maxRollout = 24 * time.Hour

// watch takes what the hosts of a command say.
func (p *patching) watch(id string, done func(*patchHost)) error {
	heard := map[fleet.NodeID]bool{}
	req := fleet.WatchCommandRequest{CommandId: fleet.CommandID(id), Output: true}
	return p.untilOver(p.c, p.api, req, p.now().Add(maxRollout), func(i *fleet.InvocationEvent) error {
		h := p.hosts[i.InstanceId]
		if !i.Final || heard[i.InstanceId] || h == nil {
			return nil
		}
		r, err := p.report(id, i)
		if err != nil {
			return err
		}
		heard[i.InstanceId] = true
		h.CommandId, h.Status, h.Reason = id, i.StatusDetails, i.Reason
		if r != nil {
			if h.Report = r; r.Legacy() && r.Doubt() != "" && h.Status == "Success" {
				h.Status, h.Reason = "Failed", r.Doubt() // as a current agent reports it
			}
		}
		if done != nil {
			done(h)
		}
		return nil
	})
}

// maxPatchReport is far more than the report of a host of which every package is old.
const maxPatchReport = 4 << 20

// report reads what a host wrote; nil if it is no report.
func (p *patching) report(command string, i *fleet.InvocationEvent) (*patch.Report, error) {
	text := []byte(i.Stdout.Text)
	if i.Stdout.Truncated {
		out, err := p.api.Output(p.c.Context, fleet.GetCommandOutputRequest{CommandId: fleet.CommandID(command), InstanceId: i.InstanceId})
		if err != nil {
			return nil, err
		}
		text, err = io.ReadAll(io.LimitReader(out, maxPatchReport))
		if err := cmp.Or(err, out.Close()); err != nil {
			return nil, err
		}
	}
	r := new(patch.Report)
	if json.Unmarshal(text, r) != nil || r.Operation == "" {
		return nil, nil // somebody ran it by hand for text, or it never began
	}
	return r, nil
}

func (e *env) patchScan(c *cli.Context, plan bool) error {
	p, err := e.newPatching(c, true)
	if err != nil {
		return err
	}
	defer p.api.Close()
	params, err := p.parameters(patch.Scan)
	if err != nil {
		return err
	}
	silent, err := lost(c.Context, p.api, namesOf(p.nodes), false)
	if err != nil {
		return err
	}
	for id := range silent {
		p.hosts[id].Reason = "the fleet does not hear it"
	}
	online := slices.DeleteFunc(slices.Clone(p.nodes), func(n fleet.NodeView) bool { _, is := silent[n.InstanceId]; return is })
	if e.errTTY {
		fmt.Fprintf(e.err, "%s read the lists of their mirrors ...\n", count(len(online), "host"))
	}
	if len(online) > 0 {
		scan := func() error { // 50 at once spare the mirrors. A host that fails says nothing of the others.
			return p.run(online, &ssm.SendCommandRequest{
				Parameters: maps.Clone(params), TimeoutSeconds: int(defaultDelivery / time.Second), Comment: "look for missing patches", MaxConcurrency: "50", MaxErrors: fleet.Unlimited,
			}, nil)
		}
		err := scan()
		if needsNewerVoters(err) && params["AllowRemove"] == nil {
			e.notes([]string{"the voters run an older release without previews, so this plan replaces the hosts' status until the next scan"})
			delete(params, "Preview")
			err = scan()
		}
		if err != nil {
			return err
		}
	}
	if params["Preview"] == nil {
		p.awaitIndex()
	}
	if err := p.checkBaselines(false); err != nil {
		return err
	}
	if plan {
		err = p.printPlan()
	} else {
		err = p.printStatus()
	}
	if err == nil && (p.matchedNothing() || slices.ContainsFunc(p.sorted(), func(h *patchHost) bool { return h.Status != "Success" })) {
		return exitError(ExitSome)
	}
	return err
}

// matchedNothing reports the patterns of --only that match on no host. Matching on only
// some hosts is normal: not every host has every package.
func (p *patching) matchedNothing() (some bool) {
	hosts, misses := 0, map[string]int{}
	for _, h := range p.hosts {
		if h.Report != nil && h.Report.Product != "" {
			hosts++
			for _, pattern := range h.Report.Unmatched {
				misses[pattern]++
			}
		}
	}
	for _, pattern := range slices.Sorted(maps.Keys(misses)) {
		if misses[pattern] >= hosts {
			fmt.Fprintf(p.err, "--only %s matches nothing: no installed package, update or advisory has that name\n", escapeCell(pattern))
			some = true
		}
	}
	return some
}
