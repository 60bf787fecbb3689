package ssmimport

// One definition that the fleet rejects keeps the whole folder from being applied. This file finds those
// without a fleet, by binding each job to the documents and parameters that the folder will have.

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/operator/runbooks"
	"fleet/node/spec/association"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/definition"
	"fleet/node/spec/folder"
	"fleet/node/spec/runbook"
	"fleet/node/spec/window"
)

// plannedVersion is the version of everything in a plannedFolder. No reference from SSM selects it.
const plannedVersion = math.MaxUint32

// A plannedFolder has the definitions that the fleet will get from the folder and the imported secrets.
type plannedFolder struct {
	items     map[string]*folder.Item // by Item.Key
	documents map[string]*exportedDocument
	now       time.Time
}

// Find implements commandbuild.Store. It rejects a version or label, which would select other content than in SSM.
func (f *plannedFolder) Find(typ, reference string) (*fleet.DefinitionView, error) {
	name, selector := fleet.CutSelector(reference)
	item := f.items[keyOf(typ, name)]
	if item == nil && typ == folder.Parameter {
		item = f.items[keyOf(typ, definition.OtherSpelling(name))]
	}
	if item == nil {
		return nil, fleet.Errorf(fleet.NotFound, "the %s is not imported", title(typ, name))
	}

	d := f.documents[name]
	newestIsDefault := d == nil || d.latestVersion == d.defaultVersion
	selectsItem := selector == "" || selector == fleet.SelectDefault || selector == fmt.Sprint(uint32(plannedVersion)) ||
		(selector == fleet.SelectNewest && newestIsDefault)
	if !selectsItem {
		return nil, fleet.Errorf(fleet.NotFound, "it uses the %s, but SSM's versions and labels are not imported", title(typ, reference))
	}

	v := &fleet.DefinitionView{Name: item.Name, Version: plannedVersion, SHA256: fleet.Sum(item.Content).String(), Attributes: item.Attributes}
	v.SetBytes(item.Content)
	return v, nil
}

// checkCandidates sets the problem of each candidate that must stay out, and returns the resulting folder.
func (a *Account) checkCandidates(candidates []*candidate, before map[string]*folder.Item) *plannedFolder {
	f := &plannedFolder{items: maps.Clone(before), documents: a.documents, now: a.now}
	for _, c := range candidates {
		f.items[c.item.Key()] = c.item
	}
	for _, secret := range a.into.Secrets {
		attributes := map[string]string{definition.ParameterType: definition.TypeSecureString}
		f.items[secret.Key()] = &folder.Item{Type: secret.Type, Name: secret.Name, Attributes: attributes}
	}

	// Leaving out a runbook affects those that start it, so repeat until nothing changes.
	for changed := true; changed; {
		changed = false
		for _, c := range candidates {
			if c.problem != "" {
				continue
			}
			c.problem = f.newProblem(c)
			if c.problem != "" {
				f.withdraw(c)
				changed = true
			}
		}
	}

	// SSM allows more associations than a fleet.
	excess := len(f.ofType(fleet.AssociationType)) - association.Max
	for _, c := range slices.Backward(candidates) {
		if excess > 0 && c.item.Type == fleet.AssociationType && c.inFolder == nil && c.problem == "" {
			c.problem = fmt.Sprintf("a fleet can have at most %d associations", association.Max)
			f.withdraw(c)
			excess--
		}
	}
	return f
}

func (f *plannedFolder) withdraw(c *candidate) {
	delete(f.items, c.item.Key())
	if c.inFolder != nil {
		f.items[c.item.Key()] = c.inFolder
	}
}

// ofType returns the items of a type, by name.
func (f *plannedFolder) ofType(typ string) (items []*folder.Item) {
	for _, key := range sortedKeys(f.items) {
		if f.items[key].Type == typ {
			items = append(items, f.items[key])
		}
	}
	return items
}

// newProblem returns a problem that the candidate would bring into the folder, or "". One that the folder's
// file already has does not count: it may concern a host or document that only the fleet has.
func (f *plannedFolder) newProblem(c *candidate) string {
	var known []string
	if c.inFolder != nil {
		known = f.problems(c.inFolder)
	}
	for _, problem := range f.problems(c.item) {
		if !slices.Contains(known, problem) {
			return problem
		}
	}
	return ""
}

func (f *plannedFolder) problems(item *folder.Item) (texts []string) {
	var all []error
	switch item.Type {
	case folder.Baseline:
		all = f.checkBaseline(item)
	case fleet.RunbookType:
		all = f.checkRunbook(item)
	case fleet.WindowType:
		all = f.checkWindow(item)
	case fleet.AssociationType:
		all = f.checkAssociation(item)
	}

	for _, err := range all {
		if err != nil {
			texts = append(texts, err.Error())
		}
	}
	return texts
}

// checkBaseline finds another baseline that claims the same hosts, such as a former default that is
// still in the folder. Every patch command would fail.
func (f *plannedFolder) checkBaseline(item *folder.Item) (all []error) {
	for _, other := range f.ofType(folder.Baseline) {
		if other.Name == item.Name {
			continue
		}
		pair := []fleet.DefinitionView{{Name: other.Name}, {Name: item.Name}}
		pair[0].SetBytes(other.Content)
		pair[1].SetBytes(item.Content)
		_, err := definition.BindBaselines(pair, nil)
		all = append(all, err)
	}
	return all
}

var errNeedsHost = errors.New("its scripts or webhooks need a host: fleet target put " + runbooks.DefaultHostTarget + " HOST")

func (f *plannedFolder) checkRunbook(item *folder.Item) []error {
	rb, err := runbook.Parse(item.Content)
	if err != nil {
		return []error{err}
	}

	all := []error{runbooks.CheckReferences(f, item.Name, rb)}
	if runbooks.NeedsHost(rb) {
		all = append(all, errNeedsHost)
	}
	return all
}

func (f *plannedFolder) checkWindow(item *folder.Item) []error {
	file, err := folder.ParseWindowFile(item.Content)
	if err != nil {
		return []error{err}
	}

	w := &file.Window
	all := replaceNamedHosts(w.Targets)
	for i := range w.Tasks {
		all = append(all, replaceNamedHosts(w.Tasks[i].Targets)...)
	}
	_, scheduleErr := window.CalendarOf(w, f.now)
	all = append(all, scheduleErr, window.Check(w))

	for i := range w.Tasks {
		t := &w.Tasks[i]
		installs, err := f.bind(t)
		if installs && t.CutoffBehavior == fleet.CancelTask {
			err = errors.New("CutoffBehavior: an installation cannot be cancelled at the cutoff")
		}
		all = append(all, window.InField("task "+t.Name, err))
	}
	return all
}

func (f *plannedFolder) checkAssociation(item *folder.Item) []error {
	file, err := folder.ParseAssociationFile(item.Content)
	if err != nil {
		return []error{err}
	}

	a := &file.Association
	association.Normalize(a)
	all := replaceNamedHosts(a.Targets)
	_, scheduleErr := association.TimetableOf(association.ScheduleOf(a), f.now)

	installs, bindErr := f.bind(&association.Rollout(a).Tasks[0])
	if installs && !association.Installs(a) {
		bindErr = association.ErrNestedInstall
	}
	return append(all, scheduleErr, association.Check(a), bindErr)
}

// replaceNamedHosts returns an error for each target with instance IDs or a resource group, which exist
// only in AWS. It makes those targets select all hosts, so that the rest can be validated.
func replaceNamedHosts(targets []fleet.WindowTarget) (all []error) {
	for i := range targets {
		if t := &targets[i]; len(t.Nodes) > 0 {
			all = append(all, fmt.Errorf("it selects %s: replace instance IDs with host names, and save each @GROUP as a target", folder.Sample(t.Nodes)))
			t.Nodes, t.All = nil, true
		}
	}
	return all
}

// bind pins a task, checks its parameters as the voters do, and reports whether it installs patches.
func (f *plannedFolder) bind(t *fleet.WindowTask) (installs bool, _ error) {
	if err := commandbuild.Pin(f, t); err != nil || t.Runbook != "" {
		return false, err
	}
	req, err := commandbuild.Task(f, t, commandbuild.SamplePseudoParameters(t.Name))
	if err != nil {
		return false, err
	}
	_, parsed, err := commandbuild.BoundDocument(f, req)
	if err != nil {
		return false, err
	}

	if _, err := document.ExecutionSeconds(parsed, req.Parameters); err != nil {
		return false, err
	}
	if _, err := document.QuotedValues(parsed, req.Parameters); err != nil {
		return false, err
	}
	return commandbuild.Installs(parsed, req.Parameters)
}
