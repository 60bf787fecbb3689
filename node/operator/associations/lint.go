package associations

// This file finds mistakes in associations before they are stored. An association is a document that
// the matching hosts apply repeatedly. It is "resolved" once its host names and document versions have
// been looked up. Linter.Add turns it into a Draft, by building the command that hosts would receive
// and inspecting its steps. The Draft's methods then return warnings.
//
// association.Rollout presents an association as a maintenance window with exactly one task. That lets
// both share the code that selects hosts and builds commands.

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/params"
	"fleet/node/operator/targets"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/ssm"
)

// A Linter reads the fleet once for any number of associations. It skips what the caller cannot read.
type Linter struct {
	Documents []definitions.File // messages name these files instead of the stored documents

	ctx     context.Context
	api     *client.Client
	store   commandbuild.Store
	nodes   func() ([]fleet.NodeView, error)
	grants  func() ([]params.Access, error)
	all     map[string]*Draft // by name; nil for one that will be removed
	loaded  bool              // all includes the stored associations
	loadErr error             // why they could not be read
}

// NewLinter returns a Linter that finds documents and parameters in store.
func NewLinter(ctx context.Context, api *client.Client, store commandbuild.Store) *Linter {
	return &Linter{
		ctx: ctx,
		api: api,
		all: map[string]*Draft{},
		nodes: sync.OnceValues(func() ([]fleet.NodeView, error) {
			return targets.Describe(ctx, api, fleet.DescribeNodesRequest{})
		}),
		grants: sync.OnceValues(func() ([]params.Access, error) {
			_, grants, err := params.Grants(ctx, api)
			return grants, err
		}),
		store: cachingStore(store),
	}
}

// cachingStore remembers the definitions that store has found.
func cachingStore(store commandbuild.Store) commandbuild.Store {
	type lookup struct{ typ, reference string }
	cache := map[lookup]*fleet.DefinitionView{}
	return commandbuild.StoreFunc(func(typ, reference string) (*fleet.DefinitionView, error) {
		key := lookup{typ, reference}
		if v := cache[key]; v != nil {
			return v, nil
		}
		v, err := store.Find(typ, reference)
		cache[key] = v
		return v, err
	})
}

// A Draft is a resolved association in a Linter.
type Draft struct {
	linter *Linter
	name   string
	file   definitions.File
	a      *fleet.Association
	hosts  func() []fleet.NodeView

	// inspect sets these.
	steps     document.Inspection
	secrets   []string          // the names of the secrets that the steps read
	uses      []ssm.Use         // the stored definitions that the command was built from
	reads     []string          // the parameters that its templates can read
	unpinned  []string          // the steps that download from Git without naming a commit
	patches   bool              // a step scans for patches or installs them
	documents map[string][]byte // by name, including nested ones
	err       error             // why the document could not be inspected
}

// Add adds a resolved association, in place of the stored one of that name.
func (l *Linter) Add(name string, a *fleet.Association, file definitions.File) *Draft {
	d := &Draft{linter: l, name: name, file: file, a: a}
	d.hosts = sync.OnceValue(func() []fleet.NodeView {
		nodes, _ := l.nodes() // if the caller cannot read the hosts, none match
		return windows.Matching(nodes, association.Rollout(a))
	})

	l.all[name] = d
	if a.Document != "" {
		d.err = d.inspect()
	}
	return d
}

// Remove leaves out a stored association.
func (l *Linter) Remove(name string) { l.all[name] = nil }

// documentContent returns the document that a command names, which is either built in or stored.
func (l *Linter) documentContent(name, version, digest string) ([]byte, error) {
	if content, _, builtIn := document.BuiltinByDigest(name, digest); builtIn {
		return content, nil
	}
	v, err := l.store.Find(folder.Document, name+":"+version)
	if err != nil {
		return nil, err
	}
	return v.Bytes(), nil
}

// inspect builds the command that a rollout would send, and describes it in d.
func (d *Draft) inspect() error {
	task := &association.Rollout(d.a).Tasks[0]
	req, err := commandbuild.Task(d.linter.store, task, nil)
	if err != nil {
		return err
	}

	content, err := d.linter.documentContent(req.DocumentName, req.DocumentVersion, req.DocumentHash)
	if err != nil {
		return err
	}
	parsed, err := document.Parse(content)
	if err != nil {
		return err
	}

	d.documents = map[string][]byte{d.a.Document: content}
	for _, carried := range req.Parameters[document.Documents] {
		name, text, _ := strings.Cut(carried, "\n") // a nested document follows a line with its name
		d.documents[name] = []byte(text)
	}

	patchSteps, err := definition.PatchSteps(parsed, req.Parameters)
	if err != nil {
		return err
	}
	d.patches = len(patchSteps) > 0
	d.uses = req.Uses
	d.reads, err = document.TemplateReads(parsed, req.Parameters)
	if err != nil {
		return err
	}

	d.steps = document.Inspect(parsed, req.Parameters)
	d.unpinned = unpinnedSteps(parsed, req.Parameters)
	d.secrets, err = document.SecretsOf(parsed, req.Parameters)
	return err
}

// warning returns a warning about the line of the association's file that has a key.
func (d *Draft) warning(key, remedy, format string, args ...any) fleet.Warning {
	problem := fmt.Sprintf(format, args...)
	return fleet.Warning{
		Message: d.file.At(key) + "association " + d.name + ": " + problem,
		Remedy:  remedy,
	}
}

// pathOf returns the file of one of the association's documents, or else its name.
func (d *Draft) pathOf(name string) string {
	for _, f := range d.linter.Documents {
		if bytes.Equal(f.Content, d.documents[name]) {
			return f.Path
		}
	}
	return "document " + name
}

// report converts findings to warnings that point to the file to edit. A built-in document cannot be
// edited, so its findings point to the association's Parameters.
func (d *Draft) report(findings []document.Finding) (warnings []fleet.Warning) {
	for _, f := range findings {
		name := cmp.Or(f.Document, d.a.Document)
		if definition.BuiltIn(name) {
			const noRemedy = ""
			warnings = append(warnings, d.warning("Parameters", noRemedy, "%s: %s: %s", name, f.Where, f.Text))
		} else {
			warnings = append(warnings, fleet.Warning{Message: d.pathOf(name) + ":" + f.String()})
		}
	}
	return warnings
}

// Mistakes returns what is valid but unlikely to work as intended, except for MissingGrants. Add
// all associations first. A mistake in a document can be listed more than once.
func (d *Draft) Mistakes() (all []fleet.Warning) {
	for _, name := range slices.Sorted(maps.Keys(d.documents)) {
		if !definition.BuiltIn(name) {
			all = append(all, definitions.DocumentMistakes(d.pathOf(name), d.documents[name])...)
		}
	}

	return slices.Concat(
		all,
		d.report(d.steps.Mistakes),
		d.UnsafeCheck(),
		d.settingWarnings(),
		d.Conflicts(),
		d.linter.Labels("association "+d.name, association.Rollout(d.a), d.file),
	)
}

// UnsafeCheck returns the reasons why an association with Check=True could change a host.
//
// That parameter asks the steps only to report what they would change, but not every step honors it.
// If there are reasons, the caller should store the association paused.
func (d *Draft) UnsafeCheck() []fleet.Warning {
	if !document.AsksForCheck(d.a.Parameters) {
		return nil
	}

	reasons := d.report(d.steps.Unchecked)
	if d.err != nil {
		reasons = append(reasons, d.warning("Document", "", "cannot inspect its steps: %v", d.err))
	}

	if len(reasons) == 0 {
		return nil
	}
	return append(reasons, d.warning("Check", "fix the steps above, store it again, and then run: fleet state resume "+d.name,
		"this check can change hosts unless it is paused; each new version is stored paused"))
}

// UnsafeTasks warns about the tasks of a resolved window that can change hosts despite Check=True.
func (l *Linter) UnsafeTasks(w *fleet.Window) (warnings []fleet.Warning) {
	for _, t := range w.Tasks {
		if t.Document == "" || !document.AsksForCheck(t.Parameters) {
			continue
		}

		// Inspect the task as if it were an association. An error is left for storing the window to report.
		asAssociation := &fleet.Association{Document: t.Document, Parameters: t.Parameters, Pinned: t.Pinned}
		d := &Draft{linter: l, a: asAssociation}
		if err := d.inspect(); err == nil {
			warnings = append(warnings, d.report(d.steps.Unchecked)...)
		}
	}
	return warnings
}
