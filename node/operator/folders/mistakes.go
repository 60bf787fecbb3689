package folders

// A "mistake" is something in a folder that is valid, but unlikely to work. Mistakes are warnings,
// which --strict turns into errors. They are reported for unchanged files too.

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/associations"
	"fleet/node/operator/definitions"
	"fleet/node/operator/runbooks"
	"fleet/node/operator/windows"
	"fleet/node/spec/association"
	"fleet/node/spec/folder"
	"fleet/node/spec/window"
)

// lint adds the folder's mistakes to the plan. It can also plan to pause an association; see
// pauseUnsafeChecks. items are the files in dir, and converted has them by type as they would be stored.
func (p *Plan) lint(ctx context.Context, api *client.Client, dir string, items []*folder.Item, converted map[string][]*folder.Item) {
	// The linter must see the definitions and labels as they will be after the plan is applied.
	linter := associations.NewLinter(ctx, api, newPlannedStore(ctx, api, p.Changes))
	linter.AssumeLabels(p.relabeledHosts())
	p.linter = linter

	files := map[string]definitions.File{}
	for _, item := range items {
		f := definitions.File{Path: filepath.Join(dir, item.File), Content: item.Content}
		files[item.Key()] = f
		if item.Type == folder.Document {
			linter.Documents = append(linter.Documents, f)
			p.Mistakes = append(p.Mistakes, definitions.DocumentMistakes(f.Path, f.Content)...)
		}
	}

	// The conversion has validated these items, so parsing them again does not fail.
	for _, item := range converted[fleet.WindowType] {
		if w, err := window.Parse(item.Content); err == nil {
			labelMistakes := linter.Labels("window "+item.Name, w, files[item.Key()])
			p.Mistakes = slices.Concat(p.Mistakes, labelMistakes, linter.UnsafeTasks(w))
		}
	}
	p.warnOfOpenRuns(ctx, api)

	drafts := map[string]*associations.Draft{}
	for _, item := range converted[fleet.AssociationType] {
		if a, err := association.Parse(item.Content); err == nil {
			drafts[item.Name] = linter.Add(item.Name, a, files[item.Key()])
			p.warnOfDeferredEdit(item.Name, a)
		}
	}
	p.warnOfLeftovers(ctx, api, drafts)
	if len(drafts) == 0 {
		return
	}
	for _, c := range p.Changes {
		if c.Type == fleet.AssociationType && c.Change == Remove {
			linter.Remove(c.Name)
		}
	}

	p.Associations = slices.Sorted(maps.Keys(drafts))
	p.pauseUnsafeChecks(drafts)
	p.addAssociationMistakes(drafts)
	p.findFailedRollouts(ctx, api, files)
}

// warnOfLeftovers names what hosts keep although the plan's associations stop managing it, and the
// tasks that a removed window no longer runs.
func (p *Plan) warnOfLeftovers(ctx context.Context, api *client.Client, drafts map[string]*associations.Draft) {
	updated := map[string]bool{}
	var documents []string
	for _, c := range p.Changes {
		switch {
		case c.Type == fleet.AssociationType && c.Change == Remove:
			p.warnings = append(p.warnings, associations.RemovalLeftovers(ctx, api, c.Name)...)
		case c.Type == fleet.WindowType && c.Change == Remove:
			p.warnings = append(p.warnings, windows.UnstartedTasks(ctx, api, c.Name)...)
		case c.Type == fleet.AssociationType && c.Change == Update:
			updated[c.Name] = true
		case c.Type == folder.Document && c.Change == Update:
			documents = append(documents, c.Name)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(drafts)) {
		if updated[name] || drafts[name].Follows(documents) {
			p.warnings = append(p.warnings, drafts[name].Leftovers()...)
		}
	}
}

// warnOfDeferredEdit says when an edit takes effect, if ContinueFrom keeps it from running at once.
func (p *Plan) warnOfDeferredEdit(name string, a *fleet.Association) {
	isEdit := func(c Change) bool { return c.Type == fleet.AssociationType && c.Name == name && c.Change == Update }
	if !association.Continues(a) || !slices.ContainsFunc(p.Changes, isEdit) {
		return
	}
	p.warnings = append(p.warnings, fleet.Warning{
		Message: fmt.Sprintf("association %s: it has ContinueFrom, so this change does not run now; %s", name, association.NextRunText(a, time.Now())),
		Remedy:  "to run it at once, remove that key, or afterward use: fleet state run " + name,
	})
}

func (p *Plan) addAssociationMistakes(drafts map[string]*associations.Draft) {
	grantsChange := slices.ContainsFunc(p.Changes, func(f Change) bool { return f.Type == fleet.GrantType })
	for _, name := range p.Associations {
		p.Mistakes = append(p.Mistakes, drafts[name].Mistakes()...)
		if !grantsChange { // otherwise the plan may add the missing grants
			p.Mistakes = append(p.Mistakes, drafts[name].MissingGrants()...)
		}
		p.UnpinnedSources = append(p.UnpinnedSources, drafts[name].UnpinnedSources()...)
		for _, note := range drafts[name].ClusterNotes() {
			p.warnings = append(p.warnings, fleet.Warning{Message: "association " + name + ": " + note})
		}
	}
}

// findFailedRollouts reports the folder's unchanged associations whose last rollout failed, because
// Apply starts no new one for them. files has their source, by Item.Key.
func (p *Plan) findFailedRollouts(ctx context.Context, api *client.Client, files map[string]definitions.File) {
	changed := map[string]bool{}
	for _, c := range p.Changes {
		if c.Type == fleet.AssociationType {
			changed[c.Name] = true
		}
	}

	states, err := api.Associations(ctx, "")
	if err != nil {
		p.Failed = append(p.Failed, fleet.Warning{Message: "cannot check for failed rollouts: " + err.Error()})
		return
	}
	p.States = states

	for _, v := range p.States {
		inFolder := slices.Contains(p.Associations, v.Name)
		if !inFolder || changed[v.Name] || !rolloutFailed(&v) {
			continue
		}
		item := folder.Item{Type: fleet.AssociationType, Name: v.Name}
		w := fleet.Warning{
			Message: fmt.Sprintf("%s: association %s is stored, but the last rollout of version %d %s",
				files[item.Key()].Path, v.Name, v.Version, associations.RolloutEnding(v.Rollout)),
			Remedy: fmt.Sprintf("see why with: fleet state show %s; try again with: fleet state run %[1]s", v.Name),
		}
		p.Failed = append(p.Failed, w)
	}
}

// pauseUnsafeChecks plans to pause each new or changed association that could modify hosts despite
// Check=True. That parameter asks for a dry run, but not every step or agent release honors it.
func (p *Plan) pauseUnsafeChecks(drafts map[string]*associations.Draft) {
	for i, c := range p.Changes {
		if c.Type != fleet.AssociationType || c.Change == Remove {
			continue
		}
		if draft := drafts[c.Name]; draft != nil && len(draft.UnsafeCheck()) > 0 {
			p.Changes[i].Pause = true
		}
	}
}

// rolloutFailed reports whether the rollout of an association's newest version ended without
// activating it. It is false while the association is paused or busy.
func rolloutFailed(v *fleet.AssociationView) bool {
	if v.Paused || associations.Busy(v) {
		return false
	}
	return v.Rollout != nil && !v.Rollout.Activated && v.Rollout.Version == v.Version
}

// warnOfOpenRuns names the runs that pruning their runbook would end.
func (p *Plan) warnOfOpenRuns(ctx context.Context, api *client.Client) {
	for _, f := range p.Changes {
		if f.Type != fleet.RunbookType || f.Change != Remove {
			continue
		}
		if runs, _ := runbooks.Unfinished(ctx, api, f.Name); len(runs) > 0 { // the caller may not be able to read them
			p.Mistakes = append(p.Mistakes, fleet.Warning{
				Message: fmt.Sprintf("pruning runbook %s ends its unfinished run %.8s without onCancel", f.Name, runs[0].ExecutionId),
				Remedy:  "remove it first with: fleet runbook rm --stop " + f.Name,
			})
		}
	}
}
