package upgradecheck

// This file reads the fleet's windows, associations and runbooks, and lists the commands that they
// send with their owners' permissions. Paused work counts too, because it could not be resumed.

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/access"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
	"fleet/node/ssm"
)

// A command is a task that runs a document, or a step of a runbook that sends one.
type command struct {
	noun, name string // of the work
	part       string // such as "task restart"; empty for the only task of an association
	owner      *fleet.Operator
	store      commandbuild.Store

	// Either task is set, or step and scope are.
	task  *fleet.WindowTask
	step  *runbook.Step
	scope runbook.Scope
}

// explain returns the text of an error, with the part of the work that has it.
func (c *command) explain(err error) string {
	if c.part == "" {
		return err.Error()
	}
	return c.part + ": " + err.Error()
}

// bind returns the request that the voters would build, and its document.
func (c *command) bind() (*ssm.SendCommandRequest, *document.Document, error) {
	if c.step == nil {
		return c.bindTask(c.task)
	}

	sent, err := c.step.Command(c.scope, document.TrackDirect)
	if err != nil {
		return nil, nil, err
	}
	sent.Task.FollowDocuments = true // the store applies the runbook's pins instead

	req, doc, err := c.bindTask(&sent.Task)
	if err != nil {
		return c.bindTask(withSamplePaths(sent.Task))
	}
	return req, doc, nil
}

func (c *command) bindTask(task *fleet.WindowTask) (*ssm.SendCommandRequest, *document.Document, error) {
	req, err := commandbuild.Task(c.store, task, commandbuild.SamplePseudoParameters(task.Name))
	if err != nil {
		return nil, nil, err
	}

	_, doc, err := commandbuild.BoundDocument(c.store, req)
	return req, doc, err
}

// standingWork is what the rules examine.
type standingWork struct {
	commands   []*command
	labelSteps []*command // the steps of runbooks that can set labels
	grants     policy.Grants
}

// A reader collects standing work. It reads each definition once.
type reader struct {
	ctx    context.Context
	api    *client.Client
	report *Report

	operators map[fleet.OperatorName]fleet.OperatorView
	found     map[lookup]*fleet.DefinitionView
	standingWork
}

type lookup struct{ typ, reference string }

// readStandingWork returns all standing work, and reports what it cannot read.
func readStandingWork(ctx context.Context, api *client.Client, report *Report) (*standingWork, error) {
	r := &reader{ctx: ctx, api: api, report: report, found: map[lookup]*fleet.DefinitionView{}}
	if err := r.readOperators(); err != nil {
		return nil, err
	}

	windows, err := api.Windows(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, w := range windows {
		r.addWork(fleet.WindowType, w.Name, w.Version, r.addWindow)
	}

	associations, err := api.Associations(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, a := range associations {
		r.addWork(fleet.AssociationType, a.Name, a.Version, r.addAssociation)
		if a.ActiveVersion != 0 && a.ActiveVersion != a.Version { // hosts still apply this one
			r.addWork(fleet.AssociationType, a.Name, a.ActiveVersion, r.addAssociation)
		}
	}

	runbooks, err := api.Runbooks(ctx, "")
	if err != nil {
		return nil, err
	}
	for _, book := range runbooks {
		if book.Delegated || book.Triggers > 0 { // other runbooks use the permissions of the operator who starts them
			r.addWork(fleet.RunbookType, book.Name, book.Version, r.addOwnedRunbook)
		}
	}

	if err := r.readGrants(); err != nil {
		return nil, err
	}
	return &r.standingWork, nil
}

func (r *reader) readGrants() error {
	listed, err := r.api.Definitions(r.ctx, fleet.DescribeDefinitionsRequest{Type: fleet.GrantType, Contents: true})
	if err != nil {
		return err
	}

	r.grants = policy.Grants{}
	for _, v := range listed.Definitions {
		if r.grants[v.Name], err = definition.ParseGrant(v.Bytes()); err != nil {
			return fmt.Errorf("grant %s: %w", v.Name, err)
		}
	}
	return nil
}

func (r *reader) readOperators() error {
	listed, err := access.Operators(r.ctx, r.api)
	if err != nil {
		return err
	}

	r.operators = map[fleet.OperatorName]fleet.OperatorView{policy.PatchOwner: {Roles: []string{policy.Patcher}}}
	for _, o := range listed.Operators {
		r.operators[o.Name] = o
	}
	return nil
}

// Find implements commandbuild.Store.
func (r *reader) Find(typ, reference string) (*fleet.DefinitionView, error) {
	key := lookup{typ, reference}
	if r.found[key] == nil {
		v, err := definitions.Find(r.ctx, r.api, typ, reference)
		if err != nil {
			return nil, err
		}
		r.found[key] = v
	}
	return r.found[key], nil
}

// errNoOwner is the error for work whose owner was removed. That work has stopped already.
var errNoOwner = errors.New("its owner was removed")

// addWork reads a version of a definition and its owner, and passes them to add.
func (r *reader) addWork(typ, name string, version uint32, add func(work command, v *fleet.DefinitionView) error) {
	work := command{noun: definitions.TypeName(typ), name: name, store: r}

	v, err := r.Find(typ, fmt.Sprintf("%s:%d", name, version))
	if err == nil {
		work.owner, err = r.ownerOf(v)
	}
	if err == nil {
		err = add(work, v)
	}
	if err != nil && !errors.Is(err, errNoOwner) {
		r.report.addUnchecked(&work, err)
	}
}

// ownerOf returns the owner of a version, with the current rules of their roles.
func (r *reader) ownerOf(v *fleet.DefinitionView) (*fleet.Operator, error) {
	name := cmp.Or(fleet.OperatorName(v.Attributes[fleet.OwnerAttribute]), v.Operator)
	view, exists := r.operators[name]
	if !exists {
		return nil, errNoOwner
	}

	owner := &fleet.Operator{Name: name, May: view.May, Roles: view.Roles}
	for _, roleName := range view.Roles {
		role, err := r.role(roleName)
		if err != nil {
			return nil, err
		}
		owner.Held = append(owner.Held, fleet.HeldRole{Name: roleName, Rules: role.Rules, Approvers: role.Approvers})
	}
	return owner, nil
}

func (r *reader) role(name string) (*fleet.AccessRole, error) {
	if builtIn := policy.BuiltIn(name); builtIn != nil {
		return builtIn, nil
	}

	v, err := r.Find(fleet.RoleType, name)
	if err != nil {
		return nil, err
	}
	role, err := access.DecodeRole(v)
	if err != nil {
		return nil, err
	}
	return &role.AccessRole, nil
}

func (r *reader) addWindow(work command, v *fleet.DefinitionView) error {
	w, err := window.Parse(v.Bytes())
	if err != nil {
		return err
	}

	for i := range w.Tasks {
		work.part = "task " + w.Tasks[i].Name
		r.addTask(work, &w.Tasks[i])
	}
	return nil
}

func (r *reader) addAssociation(work command, v *fleet.DefinitionView) error {
	a, err := association.Parse(v.Bytes())
	if err != nil {
		return err
	}

	r.addTask(work, &association.Rollout(a).Tasks[0])
	return nil
}

// addTask adds the commands of a task. No rule concerns a task that runs a script or patches.
func (r *reader) addTask(c command, task *fleet.WindowTask) {
	switch {
	case task.Document != "":
		c.task = task
		r.commands = append(r.commands, &c)
	case task.Runbook != "":
		if err := r.addRunbookTask(c, task); err != nil {
			r.report.addUnchecked(&c, err)
		}
	}
}
