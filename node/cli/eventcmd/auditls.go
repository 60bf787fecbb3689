package eventcmd

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/kit"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/audit"
)

const (
	auditLimit = 100
	auditRows  = 1000 // rows aligned at a time; longer tables are streamed in batches
)

func (e *CLI) auditRequest(c *cli.Context) (req fleet.ListAuditRequest, err error) {
	f := audit.Filter{Text: opt.Grep.Get(c), All: kit.Opt.All.Get(c)}
	for _, list := range f.Lists() {
		*list.Values = c.StringSlice(list.Flag)
		if c.IsSet(list.Flag) && len(operator.SplitCommas(*list.Values)) == 0 {
			return req, kit.Usagef("--%s is empty", list.Flag)
		}
	}
	if req, err = f.Request(); err != nil {
		return req, err
	}

	req.Limit = opt.Limit.Get(c)
	if req.Limit < 0 {
		return req, kit.Usagef("--limit must not be negative")
	}
	if !opt.Limit.IsSet(c) && !opt.Since.IsSet(c) {
		req.Limit = auditLimit
	}

	req.Period, err = e.auditPeriod(c)
	return req, err
}

func (e *CLI) auditLs(c *cli.Context) error {
	req, err := e.auditRequest(c)
	if err != nil {
		return err
	}
	api, end, err := e.ConnectWithin(c)
	if err != nil {
		return err
	}
	defer end()

	form := kit.Opt.Output.Get(c)
	out := bufio.NewWriter(e.Out)
	listed := 0
	t := kit.NewTable("TIME", "OPERATOR", "ACTION", "OUTCOME", "DETAILS")
	found, err := audit.List(c.Context, api, req, func(r *fleet.AuditRecord, line []byte) (err error) {
		listed++
		switch form {
		case kit.FormJSON:
			_, err = fmt.Fprintln(out, kit.EscapeJSON(string(line)))
		case kit.FormName:
			_, err = fmt.Fprintln(out, r.Seq)
		case kit.FormYAML:
			var text string
			if text, err = kit.EncodeResult(json.RawMessage(line), form); err == nil {
				_, err = fmt.Fprint(out, "---\n", text)
			}
		default:
			t.Add(audit.Date(r.Time), audit.Who(r), r.Action, r.Outcome, audit.Summary(r, req.Targets))
			if len(t.Rows) == auditRows {
				t.Write(e.Out)
				t.Rows = t.Rows[:0]
			}
		}
		return err
	})

	// Lines that arrived before a failure are printed too.
	if form == kit.FormTable && listed > 0 {
		t.Write(e.Out)
	}
	flushErr := out.Flush()
	if err := cmp.Or(err, flushErr); err != nil {
		return err
	}

	err = e.auditLsNotes(&req, found, listed)
	if listed == 0 {
		for _, note := range audit.Misspellings(c.Context, api, &req) {
			e.Say(note)
		}
	}
	return err
}

// auditLsNotes reports what the list leaves out.
func (e *CLI) auditLsNotes(req *fleet.ListAuditRequest, found *fleet.ListAuditResult, listed int) error {
	switch {
	case found.More:
		e.Say(fmt.Sprintf("listed only the newest %d; for older lines, use --since or --limit", listed))
	case listed == 0 && req.Brief:
		e.Say("no lines match; --all includes results of single hosts and other events")
	case listed == 0:
		e.Say("no lines match")
	}
	if found.Oldest != "" {
		e.Say(fmt.Sprintf("the audit trail on %s starts at %s", found.Voter, audit.Date(found.Oldest)))
	}

	warnings := audit.Gaps(found)
	e.WarningLines(warnings)
	if len(warnings) > 0 {
		return kit.ExitError(kit.ExitPart)
	}
	return nil
}
