package documentcmd

// "fleet import --account" converts the export of an AWS account, and ends with a summary on stderr.

import (
	"fmt"
	"io"
	"slices"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/gateway/ssmimport"
	"fleet/node/operator/definitions"
	"fleet/node/operator/folders"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

func importAccount(env *cmdenv.Env, c *cli.Context, im *folder.Import) error {
	account, err := ssmimport.New(im, opt.To.Get(c), env.Now())
	if err != nil {
		return err
	}
	if err := readImportFiles(env, c, im); err != nil {
		return err
	}
	if err := account.Convert(); err != nil {
		return err
	}
	x, err := folders.PlanImport(im, opt.To.Get(c))
	if err != nil {
		return err
	}

	if len(x.Items)+len(im.Secrets)+len(account.SessionDocuments) == 0 {
		printSummary(env.Err, account.Summary())
		return errNothingToImport(c)
	}
	account.Merge(x)

	env.IgnoreBrokenPipe()
	if err := storeDirectly(env, c, account, im.Secrets, importSecrets); err != nil {
		return err
	}
	if err := storeDirectly(env, c, account, account.SessionDocuments, importSessionDocuments); err != nil {
		return err
	}

	if x.Folder != nil {
		env.WarningLines(x.Warnings)
		if err := writeFolder(env, x); err != nil {
			return err
		}
		if err := account.Save(); err != nil {
			return err
		}
	}

	printSummary(env.Err, account.Summary())
	if len(im.Left) > 0 {
		env.ExitPartial(cmdenv.ExitSome)
	}
	return nil
}

// A putFunc stores items in the fleet, and prints their new versions.
type putFunc func(*cmdenv.Env, *cli.Context, *client.Client, []*folder.Item) ([]definitions.PutResult, error)

// storeDirectly connects to the fleet only if there are items.
func storeDirectly(env *cmdenv.Env, c *cli.Context, account *ssmimport.Account, items []*folder.Item, put putFunc) error {
	if len(items) == 0 {
		return nil
	}
	return env.WithClient(c, func(api *client.Client) error {
		return account.Store(c.Context, api, items, func(unedited []*folder.Item) ([]definitions.PutResult, error) {
			return put(env, c, api, unedited)
		})
	})
}

func printSummary(w io.Writer, s *ssmimport.Summary) {
	if len(s.Same) > 0 {
		fmt.Fprintln(w, "\nSame as in SSM:")
	}
	for _, line := range s.Same {
		fmt.Fprintln(w, " ", display.EscapeCell(line))
	}

	printSection(w, "Different from SSM:", s.Different)
	printSection(w, "Your edits:", s.Edits)
	printSection(w, "Left over from an earlier import:", s.Gone)
	printSection(w, "Left out:", s.Left)
	if len(s.Runs) == 0 {
		return
	}

	fmt.Fprintln(w)
	table := display.NewTable("JOB", "NEXT RUN", "NOTE")
	for _, run := range s.Runs {
		next := ""
		if !run.At.IsZero() {
			next = run.At.Format("Mon " + window.TimeLayout)
		}
		table.Add(run.Job, next, run.Remark)
	}
	table.Write(w)
}

// printSection prints notes under a heading. Notes with the same text share a line.
func printSection(w io.Writer, heading string, notes []folder.Note) {
	if len(notes) == 0 {
		return
	}

	var distinct []folder.Note
	subjects := map[folder.Note][]string{}
	for _, n := range notes {
		shared := folder.Note{Text: n.Text, Next: n.Next}
		if subjects[shared] == nil {
			distinct = append(distinct, shared)
		}
		subjects[shared] = append(subjects[shared], n.About)
	}
	for i, n := range distinct {
		distinct[i].Text = display.JoinNonEmpty(": ", display.JoinNonEmpty(", ", subjects[n]...), n.Text)
	}

	// A next step seems to apply to all notes above it, so those without one come last.
	lacksNext := func(n folder.Note) bool { return n.Next == "" }
	hasNext := func(n folder.Note) bool { return n.Next != "" }
	fmt.Fprintln(w, "\n"+heading)
	printImportNotes(w, " ", slices.DeleteFunc(slices.Clone(distinct), lacksNext))
	printImportNotes(w, " ", slices.DeleteFunc(distinct, hasNext))
}
