package patch

import "fleet/node/system/patchscan"

// ageSnapshot counts the age limit of the report's snapshot from the date of a stale source. Otherwise,
// each month's download from an abandoned mirror would keep the host compliant.
func (w *worker) ageSnapshot(stale *patchscan.StaleSource) {
	if stale == nil || w.report.Snapshot == nil {
		return
	}

	used := *w.report.Snapshot // a copy, because the order has the original for the next scan
	maxAge := used.Expires.Sub(used.Created)
	used.Expires = stale.Published.Add(maxAge).UTC()
	w.report.Snapshot = &used
}
