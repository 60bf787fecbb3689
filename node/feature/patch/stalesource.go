package patch

import "fleet/node/system/patchscan"

// ageSnapshot makes the report's snapshot expire earlier if one of its repositories is stale.
// A snapshot's age normally counts from its creation, and here from the repository's last update.
// Otherwise, each month's download from an abandoned mirror would keep the host compliant.
func (w *worker) ageSnapshot(stale *patchscan.StaleSource) {
	if stale == nil || w.report.Snapshot == nil {
		return
	}

	// Change a copy, because the next scan starts from the same snapshot.
	used := *w.report.Snapshot
	maxAge := used.Expires.Sub(used.Created)
	used.Expires = stale.Published.Add(maxAge).UTC()
	w.report.Snapshot = &used
}
