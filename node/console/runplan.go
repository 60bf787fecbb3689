package console

// This file validates the form that runs a command, and binds the command: it fixes the document and
// the hosts. Previewing and sending (run.go) both do this, and compare a fingerprint of the result,
// so that exactly what the operator reviewed is run.

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/approvals"
	"fleet/node/operator/definitions"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/policy"
)

// A runForm holds the arguments of "fleet run". If Reboot or Again is set, it holds those of "fleet
// reboot" or "fleet command rerun".
type runForm struct {
	Hosts                                          *selection // nil if none are selected yet
	Script                                         string
	Document                                       string   // NAME or NAME:VERSION; it replaces Script
	Parameters                                     []string // KEY=VALUE
	User, Timeout, Concurrency, MaxErrors, Comment string

	Reboot bool // it replaces Script and Document

	Again  fleet.CommandID // the command to rerun
	Failed bool            // as its flag --failed

	Fingerprint string // from the preview; required to send
}

// partialPermission returns what is known of the permission that command needs before its document
// is bound. A partial request ignores a role's limits on the fields that it leaves empty.
func (f runForm) partialPermission(command *run.Command) policy.Request {
	reference := cmp.Or(f.Document, command.Permission().Document)
	documentName, _ := fleet.CutSelector(reference) // "deploy:3" becomes "deploy"
	return policy.Request{
		Operation: policy.SendCommand,
		Account:   policy.Account(f.User),
		Document:  documentName,
		Partial:   true,
	}
}

// A runPlan is the preview of a form. It has a Fingerprint if the form can be sent.
type runPlan struct {
	Fields      map[string]*problem // validation errors, keyed by runForm field name or "Parameters.KEY"
	Problem     *problem            `json:",omitempty"` // error that concerns the whole command
	Targets     *targetPreview      `json:",omitempty"`
	Warning     string              // about installing patches and rebooting
	Accounts    []string            // accounts that the caller's roles allow, if they deny the one in the form
	Approved    *approvals.Lease    `json:",omitempty"` // temporary access of the caller that allows what their roles deny
	AsRoot      bool
	Confirm     bool
	Fingerprint string

	command *run.Command // bound to its document and hosts; nil if the form cannot be sent
}

// setFieldError records err, if any, as the validation error of a field.
func (p *runPlan) setFieldError(field string, err error) {
	if err != nil {
		p.Fields[field] = problemOf(err)
	}
}

// A runPurpose is what a form is prepared for.
type runPurpose int

const (
	forPreview runPurpose = iota // denials are predicted locally; see runPlan.precheckPermissions
	forSending
)

// prepare validates a form and returns its hosts and notes. It records invalid fields in p.Fields
// instead of returning an error, so that the page can show all of them at once.
func (p *runPlan) prepare(ctx context.Context, c *caller, f runForm, purpose runPurpose) ([]fleet.NodeView, []string, error) {
	p.Fields = map[string]*problem{}
	if f.Again != "" {
		return p.bindRerun(ctx, c, f)
	}
	return p.bind(ctx, c, f, purpose)
}

// bind resolves the form's hosts. If all fields are valid, it also binds the command to them and
// stores it in p.command.
func (p *runPlan) bind(ctx context.Context, c *caller, f runForm, purpose runPurpose) (nodes []fleet.NodeView, notes []string, _ error) {
	command, err := p.build(ctx, c, f)
	if err != nil {
		return nil, nil, err
	}

	// A form with invalid fields still gets a preview of its hosts.
	complete := len(p.Fields) == 0
	need := f.partialPermission(command)
	if complete {
		notes, err = command.BindDocument(ctx, c.api)
		if err != nil {
			return nil, nil, err
		}
		need = command.Permission()
	}

	if purpose == forPreview {
		if err := p.precheckPermissions(ctx, c, f.Hosts, need); err != nil {
			return nil, nil, err
		}
	}
	if f.Hosts == nil {
		return nil, nil, nil
	}

	hosts, err := c.resolve(ctx, *f.Hosts, need)
	if err != nil {
		return nil, nil, err
	}
	notes = slices.Concat(hosts.Notes, notes)
	if !complete {
		return hosts.Nodes, notes, nil
	}

	p.command = command
	bind := command.Bind
	if f.Reboot {
		bind = command.BindReboot
	}
	bindNotes, err := bind(ctx, c.api, hosts)
	if err != nil {
		return nil, nil, err
	}
	return hosts.Nodes, append(notes, bindNotes...), nil
}

// precheckPermissions checks the caller's permissions locally, so that previewing a form does not add a
// denial to the audit trail. On a denial, it sets p.Accounts to the accounts that are allowed.
func (p *runPlan) precheckPermissions(ctx context.Context, c *caller, s *selection, need policy.Request) error {
	access, err := targets.AccessOf(ctx, c.api)
	if err != nil {
		return err
	}
	if access == nil { // no role limits the caller
		return nil
	}

	// First check the request regardless of hosts, then on the selected ones, if there are any yet.
	if err := access.Check(need, nil); err != nil {
		p.Accounts = access.Accounts(need, nil)
		return err
	}

	if s == nil {
		return nil
	}
	readable, err := c.resolve(ctx, *s, policy.Request{}) // not yet narrowed to the hosts that allow need
	if err != nil {
		return err
	}
	if err := readable.Predict(need); err != nil {
		p.Accounts = access.Accounts(need, readable.Nodes)
		return err
	}
	return nil
}

// bindRerun is bind for a form that reruns an earlier command.
func (p *runPlan) bindRerun(ctx context.Context, c *caller, f runForm) (nodes []fleet.NodeView, notes []string, _ error) {
	d, err := run.Describe(ctx, c.api, f.Again)
	if err != nil {
		return nil, nil, err
	}
	p.command, notes, err = run.Again(ctx, c.api, d.Command, d.CommandInvocations, run.Rerun{Failed: f.Failed})
	if err != nil {
		return nil, nil, err
	}
	return p.command.Nodes, notes, nil
}

// build returns the form's command, and records the errors of its fields.
func (p *runPlan) build(ctx context.Context, c *caller, f runForm) (*run.Command, error) {
	options := run.Options{User: f.User, Comment: f.Comment, Concurrency: f.Concurrency, MaxErrors: f.MaxErrors}
	if f.Concurrency != "" {
		p.setFieldError("Concurrency", run.CheckConcurrency(f.Concurrency))
	}
	if f.MaxErrors != "" {
		p.setFieldError("MaxErrors", run.CheckMaxErrors(f.MaxErrors))
	}

	switch {
	case f.Reboot:
		const defaultTimeout = 0
		return run.Reboot(defaultTimeout, options)
	case f.Document == "":
		return p.buildScript(f, options)
	}
	return p.buildDocument(ctx, c, f, options)
}

func (p *runPlan) buildScript(f runForm, options run.Options) (*run.Command, error) {
	timeout, err := run.ParseTimeout(f.Timeout)
	p.setFieldError("Timeout", err)

	text, err := run.ScriptText([]byte(f.Script), "the script")
	switch {
	case len(f.Script) > run.MaxScript:
		err = operator.Usagef("the script is larger than the limit of %s", operator.Size(run.MaxScript))
	case err == nil && strings.TrimSpace(text) == "":
		err = operator.Usagef("a script is required")
	}
	p.setFieldError("Script", err)
	return run.Shell(run.Script{Text: text, Timeout: timeout}, options)
}

func (p *runPlan) buildDocument(ctx context.Context, c *caller, f runForm, options run.Options) (*run.Command, error) {
	if f.Timeout != "" {
		return nil, operator.Usagef("--timeout cannot be used with --document")
	}
	parameters, err := definitions.DocumentParameters("", f.Parameters)
	if err != nil {
		return nil, err
	}
	_, d, err := run.FindDocument(ctx, c.api, f.Document)
	if err != nil {
		return nil, err
	}

	for name, parameter := range d.Parameters {
		p.setFieldError("Parameters."+name, parameter.Check(parameters[name]))
	}
	return run.Document(f.Document, parameters, options), nil
}
