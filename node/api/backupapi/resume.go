package backupapi

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"fleet/node/api/apicall"
	"fleet/node/command/engine"
	"fleet/node/feature/keyring"
	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/parampolicy"
	"fleet/raftfsm/state"
)

// A restore from a backup takes the voters back in time, but not the other hosts, which may hold
// versions that the restored state has lost. The restore therefore pauses automation. This file
// previews what resuming it would change.
//
// The numbers of lost versions are reused, so equal numbers do not mean equal versions. An
// association is compared by its Revision instead, and a parameter by its Stamp.

const heldAtOnce = 256 // hosts queried concurrently

// PlanResume compares the hosts' data from before a restore with the restored state.
func (h *Handlers) PlanResume(ctx context.Context, _ *apicall.Call, store *state.Store,
	_ *fleet.PlanResumeRequest) (*fleet.PlanResumeResult, error) {
	v := store.View
	result := &fleet.PlanResumeResult{Changes: []fleet.ResumeChange{}}
	if v.PausedSince() == 0 {
		return result, nil // automation is not paused
	}
	catalog, err := h.Catalog(ctx)
	if err != nil {
		return nil, err
	}

	if err := h.addHostChanges(ctx, store, catalog, result); err != nil {
		return nil, err
	}
	result.Changes = append(result.Changes, heldWork(v, h.Now())...)
	result.PausedSince = fleet.InstantOf(v.PausedSince())

	slices.SortFunc(result.Unknown, nodeset.Compare)
	slices.SortFunc(result.Changes, func(a, b fleet.ResumeChange) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Change, b.Change))
	})
	return result, nil
}

// addHostChanges asks every host for its versions of associations and parameters. It adds each
// resulting change to result once, with the affected hosts, and lists the hosts that do not answer.
func (h *Handlers) addHostChanges(ctx context.Context, store *state.Store, catalog *engine.Catalog, result *fleet.PlanResumeResult) error {
	// Stop asking before the request times out, so that slow hosts are listed as unknown.
	ctx, cancel := context.WithTimeout(ctx, apicall.ReadTime*2/3)
	defer cancel()

	var mu sync.Mutex // guards hosts and result
	hosts := map[fleet.ResumeChange][]string{}
	var asking errgroup.Group
	asking.SetLimit(heldAtOnce)
	for _, n := range store.Nodes() {
		asking.Go(func() error {
			held, err := rpc.MethodHeld.Call(ctx, h.RPC, rpc.Agent(n.ID), &rpc.Empty{})
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				result.Unknown = append(result.Unknown, n.Name)
				return nil
			}

			changes := associationChanges(store.View, catalog, n, held.Associations)
			changes = append(changes, parameterChanges(store, n, held.Parameters)...)
			for _, change := range changes {
				hosts[change] = append(hosts[change], n.Name)
			}
			return nil
		})
	}
	if err := asking.Wait(); err != nil {
		return err
	}

	for change, names := range hosts {
		change.Hosts = nodeset.Fold(names)
		result.Changes = append(result.Changes, change)
	}
	return nil
}

// associationChanges compares the association versions that a host last ran with the restored ones.
func associationChanges(v state.View, catalog *engine.Catalog, n *fleet.Node, ran []rpc.HeldVersion) (all []fleet.ResumeChange) {
	for _, a := range catalog.Active {
		if a.Problem != "" || v.Paused(fleet.AssociationType, a.Name) {
			continue
		}
		if a.WaitsForVoters(n) {
			continue // heldWork lists its next run, if it has one
		}
		if selects := a.Selector(v); !selects(n) {
			continue
		}
		if engine.NeedsRollout(v, a.Name) {
			continue // heldWork lists its rollout
		}

		change := fleet.ResumeChange{Type: "association", Name: a.Name}
		i := slices.IndexFunc(ran, func(r rpc.HeldVersion) bool { return r.Name == a.Name })
		switch {
		case i < 0:
			change.Change = fmt.Sprintf("version %d is applied, without a canary; there is no record of an earlier run", a.Version)
		case ran[i].Revision == a.Revision:
			continue // the host has run this very revision
		case ran[i].Settled: // the association runs only once, and the host has already run the restored revision too
			change.Change = fmt.Sprintf("hosts keep the effects of the lost version %d; version %d does not run again",
				ran[i].Version, a.Version)
		case ran[i].Version == a.Version:
			change.Change = fmt.Sprintf("version %d goes back to earlier parameter values, without a canary", a.Version)
		default:
			change.Change = fmt.Sprintf("goes from version %d to %d, without a canary", ran[i].Version, a.Version)
		}
		all = append(all, change)
	}
	return all
}

// parameterChanges compares the parameter versions that a host has cached with the restored ones.
func parameterChanges(store *state.Store, n *fleet.Node, cached []rpc.HeldVersion) (all []fleet.ResumeChange) {
	grants := keyring.GrantsFor(store, n.Labels)
	for _, p := range cached {
		change := fleet.ResumeChange{Type: "parameter", Name: rpc.Printable(p.Name)}
		stored, err := store.FindVersion(definition.Parameter, p.Name, "")
		switch {
		case err != nil:
			change.Change = "applications lose it: it does not exist"
		case !slices.ContainsFunc(grants, func(g rpc.GrantedPath) bool { return fleet.Covers(g.Path, p.Name) }):
			change.Change = "applications lose it: no grant covers it"
		case stored.Stamp == p.Stamp:
			continue // the host has this very version
		case stored.Stamp > store.PausedSince():
			change.Change = fmt.Sprintf("applications get version %d, which was stored after the restore", stored.N)
		case stored.N == p.Version:
			change.Change = fmt.Sprintf("applications get the restored version %d, instead of a lost one with that number", stored.N)
		default:
			change.Change = fmt.Sprintf("applications go from version %d to %d", p.Version, stored.N)
		}
		all = append(all, change)
	}
	return all
}

// heldWork lists the work that the voters will start or continue when automation resumes.
func heldWork(v state.View, now time.Time) []fleet.ResumeChange {
	var work workList
	work.addAssociations(v, now)
	work.addWindows(v, now)
	work.addRunbooks(v)
	work.addExpirations(v, now)
	work.addInterrupted(v)
	return work
}

// enabledDefinitions returns the definitions of a type that are neither removed nor individually paused.
func enabledDefinitions(v state.View, typ string) []*fleet.Definition {
	const anyPrefix, fromStart, noLimit = "", "", 0
	return slices.DeleteFunc(v.Definitions(typ, anyPrefix, fromStart, noLimit), func(d *fleet.Definition) bool {
		return d.Newest().Removed || v.Paused(typ, d.Name)
	})
}

// workList collects the result of heldWork.
type workList []fleet.ResumeChange

func (w *workList) add(typ, name, format string, args ...any) {
	*w = append(*w, fleet.ResumeChange{Type: typ, Name: name, Change: fmt.Sprintf(format, args...)})
}

func (w *workList) addAssociations(v state.View, now time.Time) {
	for _, d := range enabledDefinitions(v, fleet.AssociationType) {
		if engine.NeedsRollout(v, d.Name) {
			w.add("association", d.Name, "version %d is rolled out", d.Newest().N)
			continue
		}

		// An overdue run still starts, for up to InstallTime.
		due := engine.NextRollout(v, d.Name, now)
		if !due.IsZero() && now.Sub(due) < association.InstallTime {
			w.add("association", d.Name, "%s; the next run is due at %s", scheduledAction(v, d), due.UTC().Format(time.RFC3339))
		}
	}
}

// scheduledAction describes an association whose runs the voters start.
func scheduledAction(v state.View, d *fleet.Definition) string {
	a, err := association.Parse(v.DefinedContent(d.Newest().Content))
	if err == nil && association.Installs(a) {
		return "installs patches"
	}
	return "runs on its schedule"
}

func (w *workList) addWindows(v state.View, now time.Time) {
	for _, d := range enabledDefinitions(v, fleet.WindowType) {
		_, calendar, err := engine.Calendar(v, d.Newest())
		if err != nil {
			w.add("window", d.Name, "unknown: %v", err)
			continue
		}
		due := engine.NextDue(v, d.Name, calendar, now)
		when := due.UTC().Format(time.RFC3339)
		if due.After(now) {
			w.add("window", d.Name, "runs next at %s", when)
		} else if !due.IsZero() {
			w.add("window", d.Name, "due since %s; starts at once, unless the cutoff of its last due time has passed", when)
		}
	}
}

func (w *workList) addRunbooks(v state.View) {
	for _, d := range enabledDefinitions(v, fleet.RunbookType) {
		if rb, err := engine.Runbook(v, d.Select(fleet.SelectDefault)); err == nil && len(rb.Triggers) > 0 {
			w.add("runbook", d.Name, "new events trigger it")
		}
	}
}

// addExpirations adds the parameters that have an Expiration policy. The restore may have lost its extension.
func (w *workList) addExpirations(v state.View, now time.Time) {
	const anyPrefix, fromStart, noLimit = "", "", 0
	for _, d := range v.Definitions(definition.Parameter, anyPrefix, fromStart, noLimit) {
		at, expires := parampolicy.Of(d).Expiry()
		if !expires || d.Newest().Removed {
			continue
		}

		when := at.UTC().Format(time.RFC3339)
		if at.After(now) {
			w.add("parameter", d.Name, "expires at %s", when)
		} else {
			w.add("parameter", d.Name, "is deleted at once with all its versions, because it expired at %s", when)
		}
	}
}

// addInterrupted adds the unfinished runs and commands from before the restore.
func (w *workList) addInterrupted(v state.View) {
	for _, e := range v.OpenExecutions() {
		if !v.HoldsExecution(e) {
			continue
		}

		// A run that has started can continue only from a record that the current voters signed.
		started := e.Sequence > 0
		if started && !v.Endorsed(e) {
			w.add("run", e.ID, "%s fails, because the restore interrupted it; it may have finished after the backup, so check the hosts before you repeat it", e.Name)
		} else {
			w.add("run", e.ID, "%s continues, unless it has timed out", e.Name)
		}
	}

	for _, c := range v.OpenCommands() {
		if v.HoldsCommand(c) {
			w.add("command", string(c.ID), "%s from %s reaches its remaining hosts, unless it has expired", c.DocumentName, c.Operator)
		}
	}
}
