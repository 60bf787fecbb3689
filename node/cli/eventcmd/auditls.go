package eventcmd

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/audit"
)

const (
	auditLimit = 100
	auditRows  = 1000 // rows aligned at a time; longer tables are streamed in batches
)

func auditRequest(env *cmdenv.Env, c *cli.Context) (req fleet.ListAuditRequest, err error) {
	f := audit.Filter{Text: opt.Grep.Get(c), All: cmdenv.Opt.All.Get(c)}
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

	req.Period, err = auditPeriod(env, c)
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

	form := cmdenv.Opt.Output.Get(c)
	out := bufio.NewWriter(env.Out)
	listed := 0
	t := display.NewTable("TIME", "OPERATOR", "ACTION", "OUTCOME", "DETAILS")
	found, err := audit.List(c.Context, api, req, func(r *fleet.AuditRecord, line []byte) (err error) {
		listed++
		switch form {
		case cmdenv.FormJSON:
			_, err = fmt.Fprintln(out, display.EscapeJSON(string(line)))
		case cmdenv.FormName:
			_, err = fmt.Fprintln(out, r.Seq)
		case cmdenv.FormYAML:
			var text string
			if text, err = cmdenv.EncodeResult(json.RawMessage(line), form); err == nil {
				_, err = fmt.Fprint(out, "---\n", text)
			}
		default:
			t.Add(audit.Date(r.Time), audit.Who(r), r.Action, r.Outcome, audit.Summary(r, req.Targets))
			if len(t.Rows) == auditRows {
				t.Write(env.Out)
				t.Rows = t.Rows[:0]
			}
		}
		return err
	})

	// Lines that arrived before a failure are printed too.
	if form == cmdenv.FormTable && listed > 0 {
		t.Write(env.Out)
	}
	flushErr := out.Flush()
	if err := cmp.Or(err, flushErr); err != nil {
		return err
	}

	err = auditLsNotes(env, &req, found, listed)
	if listed == 0 {
		for _, note := range audit.Misspellings(c.Context, api, &req) {
			env.Say(note)
		}
	}
	return err
}

// auditLsNotes reports what the list leaves out.
func auditLsNotes(env *cmdenv.Env, req *fleet.ListAuditRequest, found *fleet.ListAuditResult, listed int) error {
	switch {
	case found.More:
		env.Say(fmt.Sprintf("listed only the newest %d; for older lines, use --since or --limit", listed))
	case listed == 0 && req.Brief:
		env.Say("no lines match; --all includes results of single hosts and other events")
	case listed == 0:
		env.Say("no lines match")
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
