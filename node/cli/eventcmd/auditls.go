package eventcmd

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/audit"
)

const (
	auditLimit = 100  // lines that are listed without --limit or --since
	auditRows  = 1000 // rows aligned at a time; longer tables are streamed in batches
)

// auditRequest reads the flags of "audit ls".
func auditRequest(env *cmdenv.Env, c *cli.Context) (req fleet.ListAuditRequest, err error) {
	f := audit.Filter{Text: opt.Grep.Get(c), All: cmdenv.Opt.All.Get(c)}

	// Each entry of Lists pairs a flag, such as --host, with the field of f that takes its values.
	for _, list := range f.Lists() {
		*list.Values = c.StringSlice(list.Flag)
		if c.IsSet(list.Flag) && len(operator.SplitCommas(*list.Values)) == 0 {
			return req, cmdenv.Usagef("--%s is empty", list.Flag)
		}
	}
	if req, err = f.Request(); err != nil {
		return req, err
	}

	req.Limit = opt.Limit.Get(c)
	if req.Limit < 0 {
		return req, cmdenv.Usagef("--limit must not be negative")
	}
	if !opt.Limit.IsSet(c) && !opt.Since.IsSet(c) {
		req.Limit = auditLimit
	}

	req.Period, err = auditPeriod(c, env.Now())
	return req, err
}

func auditLs(env *cmdenv.Env, c *cli.Context) error {
	req, err := auditRequest(env, c)
	if err != nil {
		return err
	}
	api, end, err := env.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()

	// An age counts from fleet time, which is known only now.
	if req.Period, err = auditPeriod(c, env.FleetNow(api)); err != nil {
		return err
	}

	printer := newLinePrinter(env, c, api, req.Targets)
	var people audit.People
	found, listErr := audit.List(c.Context, api, req, func(r *fleet.AuditRecord, line []byte) error {
		people.Add(r)
		return printer.add(r, line)
	})
	flushErr := printer.flush() // lines that arrived before a failure are printed too
	if err := cmp.Or(listErr, flushErr); err != nil {
		return err
	}

	omitted, err := audit.OmittedAccess(c.Context, api, req)
	if err != nil {
		return err
	}
	realNames, err := people.RealNames(c.Context, api)
	if err != nil {
		return err
	}
	env.Notes(realNames.Notes())

	exitStatus := auditLsNotes(env, &req, found, printer.count())
	for _, note := range omitted {
		env.Say(note)
	}
	if printer.count() == 0 {
		for _, note := range audit.Misspellings(c.Context, api, &req) {
			env.Say(note)
		}
	}
	return exitStatus
}

// A linePrinter prints the lines of the trail in one form.
type linePrinter interface {
	add(r *fleet.AuditRecord, line []byte) error
	flush() error
	count() int
}

func newLinePrinter(env *cmdenv.Env, c *cli.Context, api *client.Client, targets []string) linePrinter {
	form := cmdenv.Opt.Output.Get(c)
	if form == cmdenv.FormTable && env.OutTTY {
		return &sentencePrinter{ctx: c.Context, api: api, out: env.Out}
	}
	return &auditPrinter{
		env:     env,
		form:    form,
		targets: targets,
		table:   display.NewTable("TIME", "OPERATOR", "ACTION", "OUTCOME", "DETAILS"),
		out:     bufio.NewWriter(env.Out),
	}
}

// An auditPrinter prints records as they arrive, because the list can be long.
type auditPrinter struct {
	env     *cmdenv.Env
	form    string   // the value of --output
	targets []string // the values of --target

	table  *display.Table // buffers the rows of the table form
	out    *bufio.Writer  // buffers all other forms
	listed int
}

// add prints or buffers one record. line is its JSON text.
func (p *auditPrinter) add(r *fleet.AuditRecord, line []byte) error {
	p.listed++

	switch p.form {
	case cmdenv.FormJSON:
		_, err := fmt.Fprintln(p.out, display.EscapeJSON(string(line)))
		return err
	case cmdenv.FormName:
		_, err := fmt.Fprintln(p.out, r.Seq)
		return err
	case cmdenv.FormYAML:
		text, err := cmdenv.EncodeResult(json.RawMessage(line), p.form)
		if err != nil {
			return err
		}
		_, err = fmt.Fprint(p.out, "---\n", text)
		return err
	}

	p.table.Add(audit.Date(r.Time), audit.Who(r), r.Action, r.Outcome, audit.Summary(r, p.targets))
	if len(p.table.Rows) == auditRows {
		p.table.Write(p.env.Out)
		p.table.Rows = p.table.Rows[:0] // also drops the header, which only the first batch has
	}
	return nil
}

func (p *auditPrinter) count() int { return p.listed }

func (p *auditPrinter) flush() error {
	if p.form == cmdenv.FormTable && p.listed > 0 {
		p.table.Write(p.env.Out)
	}
	return p.out.Flush()
}

// auditLsNotes reports what the list leaves out. It returns an exit status if the trail has gaps.
func auditLsNotes(env *cmdenv.Env, req *fleet.ListAuditRequest, found *fleet.ListAuditResult, listed int) error {
	switch {
	case found.More:
		env.Say(fmt.Sprintf("listed only the newest %d; for older lines, use --since or --limit", listed))
	case listed == 0 && req.Brief:
		env.Say("no lines match; --all includes results of single hosts and other events")
	case listed == 0:
		env.Say("no lines match")
	}
	if listed == 0 && req.Text != "" {
		env.Say("the trail omits what is typed in shells, and the scheduled runs of associations; see: fleet session ls, fleet state history")
	}
	if found.Oldest != "" {
		env.Say(fmt.Sprintf("the audit trail on %s starts at %s", found.Voter, audit.Date(found.Oldest)))
	}

	warnings := audit.Gaps(found)
	env.WarningLines(warnings)
	if len(warnings) > 0 {
		return cmdenv.ExitError(cmdenv.ExitPart)
	}
	return nil
}
