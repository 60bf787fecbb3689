package upgradecheck

// From release 0.6.0, a value in a cron job or in the check of a file is data. Earlier releases paste
// it into the command as code, and some work may rely on that.

import (
	"errors"
	"slices"

	"fleet/node/document"
	"fleet/node/spec/actions"
	"fleet/node/spec/folder"
)

// checkQuotedValues finds the commands with a value that will be quoted, or rejected where that is unsafe.
func checkQuotedValues(work *standingWork, r *Report) {
	const remedy = "if the value is meant as code, move it into the document, or give its parameter interpolationType: text, " +
		"which allows any command in the value; then store the document and the work again"

	for _, c := range work.commands {
		req, doc, err := c.bind()
		if err != nil {
			if c.mayHaveShellCommands() {
				r.addUnchecked(c, err)
			}
			continue
		}

		quoted, err := document.QuotedValues(doc, req.Parameters)
		if err != nil {
			r.addStop(c, err, remedy)
		}
		for _, value := range quoted {
			r.addChange(c, errors.New(value.String()), remedy)
		}
	}
}

// mayHaveShellCommands reports whether the document of c could have an input that is a command. Most have
// none, so their values do not matter, even if those are unknown.
func (c *command) mayHaveShellCommands() bool {
	task := c.task
	if c.step != nil {
		sent, err := c.step.Command(c.scope, document.TrackDirect)
		if err != nil {
			return true
		}
		task = &sent.Task
	}

	// In a built-in document, a command is always a whole parameter, which remains code.
	if _, _, builtIn := document.Builtin(task.Document); builtIn {
		return task.Document == "AWS-RunDocument"
	}
	stored, err := c.store.Find(folder.Document, task.Document)
	if err != nil {
		return true
	}
	doc, err := document.Parse(stored.Bytes())
	return err != nil || slices.ContainsFunc(doc.Steps, mayRunShellCommand)
}

func mayRunShellCommand(step document.Step) bool {
	for _, use := range actions.All[step.Action].ShellInputs {
		if use != actions.Script && len(step.ShellCode()) > 0 {
			return true
		}
	}
	return step.Action == document.ActionDocument
}
