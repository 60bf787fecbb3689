package engine

// To bind a task is to resolve its document and parameters into a request, and to check that the
// execution's owner may send it. The result does not depend on the hosts; command.go adds those.
// Pseudo parameters are placeholders that a maintenance window fills in, such as the ID of its run.

import (
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/node/spec/window"
	"fleet/node/ssm"
	"fleet/raftfsm"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// bound is a task whose document and parameters are bound and permitted.
type bound struct {
	req      *ssm.SendCommandRequest
	content  []byte // the text of document
	version  string
	document *document.Document
	installs bool           // the task installs patches
	need     policy.Request // the permission that the owner needs on each host
	secrets  []string       // the names of the secret parameters that it refers to

	// unsealed is set if the task's variables may be secrets, as in a rollout from an older client. Readers
	// can see those of a stored definition there, so its commands have nothing to hide.
	unsealed bool
}

// bind binds a task to the current documents and parameters, and runs the checks that do not
// depend on hosts.
func (r *run) bind(task *fleet.WindowTask, pseudo map[string]string) (*bound, error) {
	r.uses = nil
	if r.association != nil {
		pseudo = nil // only windows have pseudo parameters
	}

	task, err := r.withSources(task)
	if err != nil {
		return nil, err
	}
	req, err := commandbuild.Task(commandbuild.StoreFunc(r.findReadableDefinition), task, pseudo)
	if err != nil {
		return nil, err
	}

	// This parameter marks a command as an association's rollout. Hosts trust it in a command from the
	// voters, so only buildTaskStep may set it.
	delete(req.Parameters, document.Association)
	r.addHooks(req)

	send := &entry.SendCommandV1{
		DocumentName: req.DocumentName,
		DocumentHash: req.DocumentHash,
		Parameters:   req.Parameters,
		RunAs:        req.RunAs,
	}
	b := &bound{req: req, need: send.Permission()}

	// Permission on any host is enough here. checkHosts checks the actual hosts.
	may := policy.Of(r.owner)
	anywhere := b.need
	anywhere.Partial = true
	if err := may.Check(anywhere); err != nil {
		return nil, r.explainDeniedHooks(err)
	}

	if err := r.bindDocument(b); err != nil {
		return nil, err
	}
	if err := document.RefuseHostMarkers(b.document, task.Parameters); err != nil {
		return nil, window.InField("Parameters", err)
	}

	if err := r.checkTemplateReads(b); err != nil {
		return nil, err
	}

	b.secrets, err = document.SecretsOf(b.document, req.Parameters)
	if err != nil {
		return b, err
	}
	for _, name := range b.secrets {
		if err := may.Check(policy.Request{Operation: policy.ReadParameters, Name: name}); err != nil {
			return b, err
		}
	}
	return b, nil
}

// bindDocument loads the document of b's request, and checks the parameters against it.
func (r *run) bindDocument(b *bound) (err error) {
	req := b.req
	var builtIn bool
	b.content, b.version, builtIn = document.BuiltinByDigest(req.DocumentName, req.DocumentHash)
	if !builtIn {
		use := &entry.UseV1{SHA256: req.DocumentHash}
		b.content = r.DefinedContent(use.Digest())
		b.version = req.DocumentVersion
	}
	b.document, err = document.Parse(b.content)
	if err != nil {
		return err
	}

	if _, err := document.ExecutionSeconds(b.document, req.Parameters); err != nil {
		return window.InField("Parameters", err)
	}

	b.installs, err = commandbuild.Installs(b.document, req.Parameters)
	if err != nil {
		return window.InField("Parameters", err)
	}
	if b.installs && r.association != nil && !r.isAssociationInstall() {
		return window.InField("Parameters", association.ErrNestedInstall)
	}

	req.Parameters, err = document.MarkQuoting(b.document, req.Parameters)
	if err != nil {
		return window.InField("Parameters", err)
	}

	b.markDryRun()
	return nil
}

// markDryRun adds the markers of a dry run. Every host that may run the command ignores them, but
// voters of release 0.6.0 add them, and all voters must derive the same request.
func (b *bound) markDryRun() {
	req := b.req
	if document.AsksForCheck(req.Parameters) && len(document.Inspect(b.document, req.Parameters).Implied) > 0 {
		req.Parameters[document.CheckNeedsUpgrade] = []string{"true"}
	}
	req.Parameters = document.MarkPackageCheck(b.document, req.Parameters)
}

// findReadableDefinition reads a definition that the owner may read.
func (r *run) findReadableDefinition(typ, reference string) (*fleet.DefinitionView, error) {
	name, selector := fleet.CutSelector(reference)
	d := r.Definition(typ, name)

	// "/name" and "name" are two spellings of a parameter, so fall back from one to the other.
	missing := d == nil || d.Newest().Removed
	if missing && typ == definition.Parameter {
		if other := r.Definition(typ, definition.OtherSpelling(name)); other != nil {
			name = other.Name
		}
	}

	if typ != "Baseline" {
		if err := policy.Of(r.owner).Check(raftfsm.ReadOf(&entry.UseV1{Type: typ, Name: name})); err != nil {
			return nil, err
		}
	}

	v, err := r.findVersion(typ, name, selector)
	if err != nil {
		return nil, err
	}
	return viewOf(r.View, name, v), nil
}

func viewOf(v state.View, name string, version *fleet.DefinitionVersion) *fleet.DefinitionView {
	view := &fleet.DefinitionView{Name: name, Version: version.N, SHA256: version.Content.String(), Attributes: version.Attributes}
	view.SetBytes(v.DefinedContent(version.Content))
	return view
}

// Baselines returns the stored patch baselines.
func Baselines(v state.View) (stored []fleet.DefinitionView) {
	for _, d := range v.DefinitionsOfType("Baseline") {
		if version := d.Select(""); version != nil {
			stored = append(stored, *viewOf(v, d.Name, version))
		}
	}
	return stored
}
