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
	"fleet/node/fleet"
	"fleet/node/patch"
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
		}
	}
	return &cli.Command{
		Name: "patch", Aliases: []string{"patches"}, Category: categoryNouns, Usage: "which hosts miss which patches, and install them a few hosts at a time",
		Subcommands: []*cli.Command{
			leaf(&cli.Command{
				Name: "status", Aliases: []string{"ls", "list"}, ArgsUsage: "[SET]", Usage: "who misses what, how severe, since when",
				Description: `As the newest "fleet patch scan" or "install" of each host found it, whoever began it; a
host that was never scanned, or says nothing any more, is unknown.

Examples:
  fleet patch status
  fleet patch status --label env=prod -o json` + patchExits,
				Flags: with(),
			}, 0, 1, e.patchStatus),
			leaf(&cli.Command{
				Name: "scan", ArgsUsage: "[SET]", Usage: "look on hosts which patches are missing",
				Description: `Each host reads the lists of its own mirrors and compares them with its baseline
("fleet baseline --help"). Nothing is installed. Without a SET it is every host.

Examples:
  fleet patch scan
  fleet patch scan 'web[01-20]'` + patchExits,
				Flags: with(wait()),
			}, 0, 1, func(c *cli.Context) error { return e.patchScan(c, false) }),
			leaf(&cli.Command{
				Name: "plan", ArgsUsage: "[SET]", Usage: "show what \"fleet patch install\" would install where, and in which order",
				Description: `Examples:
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

Old configuration files are kept, and new ones listed for merging. A host restarts
only when its running kernel or libraries in use are old.

--before is a script that takes a host out of service, --after one that puts it back:
it runs whenever --before began, also after a crash or a restart.

Given again it goes on where it stopped: what is installed is not missing any more.

Examples:
  fleet patch install --label env=prod --canary 2
  fleet patch install web1 --only openssl --reboot never
  fleet patch install --all --before ./drain.sh --after ./undrain.sh --yes` + patchExits,
				Flags: with(what(), phaseFlags("patch"), []cli.Flag{
					&cli.StringFlag{Name: "reboot", Value: "if-needed", Usage: "restart hosts `WHEN`: if-needed or never (default if-needed)"},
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
				Description: "Examples:\n  fleet patch history\n  fleet patch history web1" + patchExits,
				Flags:       flags([]cli.Flag{&cli.IntFlag{Name: "limit", Value: 20, Usage: "at most `N` commands (default 20)"}}, outputFlag(), clientFlags()),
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
}

func newPatchHost(n fleet.NodeView) *patchHost {
	return &patchHost{InstanceId: n.InstanceId, Name: firstOf(n.Name, string(n.InstanceId))}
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
	if name := p.c.String("baseline"); name != "" {
		find := func() (*fleet.DefinitionView, error) { return findDefinition(p.c, p.api, baselines, name) }
		if strings.HasPrefix(name, "AWS-") {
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
			h.Report = r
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
		// 50 at once spare the mirrors. A host that fails says nothing of the others.
		err := p.run(online, &ssm.SendCommandRequest{
			Parameters: params, TimeoutSeconds: int(defaultDelivery / time.Second), Comment: "look for missing patches", MaxConcurrency: "50", MaxErrors: fleet.Unlimited,
		}, nil)
		if err != nil {
			return err
		}
	}
	if plan {
		err = p.printPlan()
	} else {
		err = p.printStatus()
	}
	if err == nil && slices.ContainsFunc(p.sorted(), func(h *patchHost) bool { return h.Status != "Success" }) {
		return exitError(ExitSome)
	}
	return err
}

// known takes what hosts said of their patches, from the index of the quorum.
func (p *patching) known() error {
	for some := range slices.Chunk(slices.Sorted(maps.Keys(p.hosts)), 500) {
		ids := make([]string, len(some))
		for i, id := range some {
			ids[i] = sqlText(string(id))
		}
		of := " WHERE node_id IN (" + strings.Join(ids, ", ") + ") ORDER BY node_id"
		silent, err := p.asked(patch.AskReports+of, func(h *patchHost, text string) (err error) {
			h.Report, err = patch.Told(text)
			return err
		})
		if err != nil {
			return err
		}
		if _, err := p.asked(patch.AskPatches+of+", Title", func(h *patchHost, text string) error {
			if h.Report == nil {
				return nil // it was scanned since
			}
			return h.Report.Tell(text)
		}); err != nil {
			return err
		}
		for _, u := range silent {
			if h := p.hosts[u.InstanceId]; h != nil && h.Report != nil {
				h.Silent, h.Reason = true, "last heard of "+ago(p.now(), u.Reported)
			}
		}
	}
	return nil
}

// asked takes all rows of an answer, each of a host and a text.
func (p *patching) asked(sql string, take func(*patchHost, string) error) ([]fleet.UnknownFacts, error) {
	for rows := 0; ; {
		var a fleet.QueryInventoryResult
		req := fleet.QueryInventoryRequest{Query: fmt.Sprintf("%s LIMIT -1 OFFSET %d", sql, rows), MaxRows: 100_000}
		if err := p.api.Call(p.c.Context, "QueryInventory", req, &a); err != nil {
			return nil, err
		}
		for _, row := range a.Rows {
			if h := p.hosts[fleet.NodeID(cellText(row[0]))]; h != nil {
				if err := take(h, cellText(row[1])); err != nil {
					return nil, fmt.Errorf("what %s says of its patches: %w", h.Name, err)
				}
			}
		}
		if rows += len(a.Rows); !a.More {
			return a.Unknown, nil
		}
	}
}

func (e *env) patchStatus(c *cli.Context) error {
	p, err := e.newPatching(c, true)
	if err != nil {
		return err
	}
	defer p.api.Close()
	if err := p.known(); err != nil {
		return err
	}
	return p.printStatus()
}

// missingPatch is a patch with all hosts that miss it.
type missingPatch struct {
	patch.Patch
	hosts []string
}

// patches groups what hosts miss: the critical first, then what has been missing for
// longest.
func (p *patching) patches(states ...patch.State) []*missingPatch {
	by := map[string]*missingPatch{}
	for _, h := range p.sorted() {
		if h.Report == nil {
			continue
		}
		for _, one := range h.Report.Of(states...) {
			key := strings.Join([]string{one.Name, one.Offered, string(one.State), one.Reason}, "\n")
			if by[key] == nil {
				by[key] = &missingPatch{Patch: one}
			}
			m := by[key]
			if m.hosts = append(m.hosts, h.Name); one.Since.Before(m.Since) {
				m.Since = one.Since
			}
		}
	}
	rank := func(m *missingPatch) int {
		switch {
		case m.Critical():
			return 0
		case m.Classification == "Security":
			return 1
		}
		return 2
	}
	return slices.SortedFunc(maps.Values(by), func(a, b *missingPatch) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), a.Since.Compare(b.Since), strings.Compare(a.Name, b.Name), strings.Compare(a.Reason, b.Reason))
	})
}

// patchSums is the fleet in one line.
type patchSums struct {
	Compliant int `json:"Compliant"`
	Missing   int `json:"Missing"`  // hosts that miss something
	Critical  int `json:"Critical"` // of those: something critical
	Unknown   int `json:"Unknown"`
}

func (p *patching) sums() (s patchSums) {
	for _, h := range p.hosts {
		switch {
		case h.Report == nil || h.Silent || h.Report.Product == "":
			s.Unknown++
		case h.Report.Compliant():
			s.Compliant++
		default:
			s.Missing++
			if slices.ContainsFunc(h.Report.Of(patch.Missing, patch.Failed), func(p patch.Patch) bool { return p.Critical() }) {
				s.Critical++
			}
		}
	}
	return s
}

// show prints the hosts, with a table of them for people.
func (p *patching) show(table func(io.Writer)) error {
	return p.print(p.c, result{value: struct {
		Hosts patchSums    `json:"Hosts"`
		Nodes []*patchHost `json:"Nodes"`
	}{p.sums(), p.sorted()}, names: p.incompliant(), table: func(w io.Writer) {
		table(w)
		p.remarks(w)
	}})
}

func (p *patching) printStatus() error {
	return p.show(func(w io.Writer) {
		s := p.sums()
		fmt.Fprintf(w, "hosts: %d compliant, %d missing (%d critical), %d unknown\n", s.Compliant, s.Missing, s.Critical, s.Unknown)
		p.patchTable(w, p.patches(patch.Failed, patch.Missing, patch.InstalledRejects))
	})
}

// incompliant are the names of hosts of which somebody should do something.
func (p *patching) incompliant() []string {
	names := []string{}
	for _, h := range p.sorted() {
		if h.Report == nil || h.Silent || !h.Report.Compliant() {
			names = append(names, h.Name)
		}
	}
	return names
}

func (p *patching) patchTable(w io.Writer, all []*missingPatch) {
	if len(all) == 0 {
		return
	}
	fmt.Fprintln(w)
	t := newTable("PATCH", "VERSION", "CLASS", "SEVERITY", "SINCE", "STATE", "COUNT", "HOSTS")
	for _, m := range all {
		state := string(m.State)
		if m.Reason != "" {
			state += ": " + cut(m.Reason, 60)
		}
		severity := m.Severity
		if m.Level == "CRITICAL" {
			severity = "Critical"
		}
		since := "-"
		if !m.Since.IsZero() {
			since = m.Since.Format(time.DateOnly)
		}
		t.add(m.Name, firstOf(m.Offered, m.Version), firstOf(m.Classification, "-"), firstOf(severity, "-"), since, state, strconv.Itoa(len(m.hosts)), foldNames(m.hosts))
	}
	t.write(w)
}

// remarks says what else somebody should do, with the hosts that it is so on.
func (p *patching) remarks(w io.Writer) {
	by := map[string][]string{}
	add := func(h *patchHost, format string, args ...any) {
		text := fmt.Sprintf(format, args...)
		by[text] = append(by[text], h.Name)
	}
	for _, h := range p.sorted() {
		r := h.Report
		if r == nil {
			add(h, "unknown: %s", firstOf(h.Reason, "never scanned"))
			continue
		}
		if h.Silent {
			add(h, "unknown: %s", h.Reason)
		}
		if r.Error != "" {
			add(h, "%s", r.Error)
		}
		if r.Drained != "" {
			add(h, "drained: %s", r.Drained)
		}
		for _, s := range r.Stopped {
			add(h, "does not run any more: %s", s)
		}
		for _, why := range r.Reboot {
			add(h, "needs a reboot: %s", why)
		}
		for _, file := range r.Merge {
			add(h, "to be merged: %s", file)
		}
		for _, note := range r.Notes {
			add(h, "note: %s", note)
		}
	}
	if len(by) > 0 {
		fmt.Fprintln(w)
	}
	for _, text := range slices.Sorted(maps.Keys(by)) {
		fmt.Fprintln(w, escapeCell(foldNames(by[text])+"  "+text))
	}
}

func (e *env) patchShow(c *cli.Context, api *client.Client) error {
	node, err := oneNode(c, api, c.Args().First(), true)
	if err != nil {
		return err
	}
	h := newPatchHost(*node)
	p := &patching{env: e, c: c, api: api, hosts: map[fleet.NodeID]*patchHost{h.InstanceId: h}}
	if err := p.known(); err != nil {
		return err
	}
	if h.Report == nil {
		return fleet.Errorf(fleet.NotFound, "the patches of %s are not known", h.Name).WithHint("fleet patch scan %s", h.Name)
	}
	return e.print(c, result{value: h, names: []string{h.Name}, table: func(w io.Writer) {
		r := h.Report
		properties(w, "host", h.Name, "system", r.Product, "baseline", r.Baseline, "state", r.Summary(), "seen", date(fleet.InstantOf(r.Ended.UnixNano())),
			"installed", fmt.Sprintf("%d by the baseline, %d others", r.Counts[patch.Installed], r.Counts[patch.InstalledOther]))
		p.patchTable(w, p.patches(patch.Failed, patch.Missing, patch.InstalledRejects, patch.PendingReboot, patch.InstalledOther, patch.NotApplicable))
		p.remarks(w)
	}})
}

func (e *env) patchHistory(c *cli.Context, api *client.Client) error {
	req := ssm.ListCommandsRequest{Filters: []ssm.CommandFilter{{Key: "DocumentName", Value: patch.Document}}}
	if host := c.Args().First(); host != "" {
		node, err := oneNode(c, api, host, true)
		if err != nil {
			return err
		}
		req.InstanceId = string(node.InstanceId)
	}
	list, err := newestCommands(c, api, req, c.Int("limit"))
	if err != nil {
		return err
	}
	names := []string{}
	for _, command := range list.Commands {
		names = append(names, command.CommandId)
	}
	return e.print(c, result{value: list, names: names, table: func(w io.Writer) {
		t := newTable("SENT", "COMMAND", "WHAT", "STATUS", "HOSTS", "FAILED", "COMMENT")
		for _, command := range list.Commands {
			what := strings.Join(command.Parameters["Operation"], "")
			t.add(date(fleet.Instant(command.RequestedDateTime)), command.CommandId, what, statusText(command.Status, command.StatusDetails), strconv.Itoa(command.TargetCount), strconv.Itoa(command.ErrorCount), command.Comment)
		}
		t.write(w)
	}})
}
