package doctor

import (
	"context"
	"fmt"
	"slices"

	"fleet/node/cluster/enrollment"
)

// maxFileWarnings limits the harmless damage that is listed, because a bad disk can affect
// thousands of files.
const maxFileWarnings = 20

// RepairFiles repairs the data directory, as far as that is safe. Call it before ReadHost.
// Examine then reports the results.
func (o *Options) RepairFiles(ctx context.Context) {
	o.repairs = enrollment.Repair(ctx, enrollment.RepairOptions{DataDir: o.Config.DataDir, Now: o.Now, Dial: o.Dial})
	o.repairs = append(o.repairs, enrollment.DeleteDamagedOutputs(ctx, o.Config.DataDir)...)
}

// checkDataFiles checks every file in the data directory. It adds no finding if all are intact.
func (e *examination) checkDataFiles(ctx context.Context) {
	if e.denied {
		return // checkDataDir reports this
	}

	for _, repair := range e.repairs {
		state := Problem
		if repair.Stops == enrollment.StopsNothing {
			state = OK
		}
		e.add("files", state, repair.Message, repair.Remedy)
	}

	found := enrollment.Examine(ctx, e.Config.DataDir)
	var harmless []enrollment.Damage
	for _, damage := range found {
		if damage.Stops == enrollment.StopsNothing {
			harmless = append(harmless, damage)
		} else if !e.triedToRepair(damage.Name) {
			e.add("files", Problem, damage.Message, damage.Remedy)
		}
	}

	// Only the agent verifies each entry of a voter's log.
	if e.refusedStore != nil && enrollment.FirstWithImpact(enrollment.StopsVoting, found) == nil {
		e.add("files", Problem, e.refusedStore.Message, e.refusedStore.Remedy)
	}

	for _, damage := range harmless[:min(len(harmless), maxFileWarnings)] {
		e.add("files", Warning, damage.Message, damage.Remedy)
	}
	if len(harmless) > maxFileWarnings {
		e.add("files", Warning, fmt.Sprintf("damaged files that are not listed: %d", len(harmless)-maxFileWarnings), "check the disk for errors")
	}
}

func (e *examination) triedToRepair(name string) bool {
	return slices.ContainsFunc(e.repairs, func(d enrollment.Damage) bool { return d.Name == name })
}
