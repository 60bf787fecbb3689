package snapshots

// To promote a snapshot is to give it to more hosts, by moving a label to it or by making it the
// default. This file finds the reasons to think twice. They are only warnings, because the operator
// may have dealt with them, for example by rejecting a bad package in the baseline.

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
)

// promotionWarnings returns the warnings for a snapshot from WithCopies.
func promotionWarnings(ctx context.Context, api *client.Client, v *View, now time.Time) (warnings []string) {
	if now.After(v.Expires()) {
		warnings = append(warnings, fmt.Sprintf("snapshot %s is more than %d days old, so the hosts that use it are unknown",
			v.Name, v.MaxAgeDays))
	}
	if len(v.Complete()) == 0 {
		warnings = append(warnings, "no host is known to have a complete copy; see: fleet snapshot show "+v.Name)
	}

	hosts, err := failedHosts(ctx, api, v)
	if err != nil {
		return append(warnings, fmt.Sprintf("cannot check whether snapshot %s has failed on a host: %v", v.Name, err))
	}
	if len(hosts) > 0 {
		warnings = append(warnings, fmt.Sprintf("the installation from snapshot %s failed on %s; see: fleet patch status",
			v.Name, fleet.FewOf(hosts)))
	}

	// A later scan or undo replaces a host's result, so check the history of packages too.
	packages, err := failedPackages(ctx, api, v)
	if err != nil {
		return append(warnings, fmt.Sprintf("cannot check whether a package of snapshot %s has failed: %v", v.Name, err))
	}
	if len(packages) > 0 {
		warnings = append(warnings, fmt.Sprintf("snapshot %s has packages that failed or were undone: %s; see: fleet patch history",
			v.Name, fleet.FewOf(packages)))
	}
	return warnings
}

// failedHosts names the hosts whose latest result is a failed installation from a snapshot.
func failedHosts(ctx context.Context, api *client.Client, v *View) (names []string, _ error) {
	sql := "SELECT * FROM patch_summary WHERE OperationType = 'Install' AND Snapshot = " + query.Literal(v.Name) + " ORDER BY node, node_id"
	_, err := query.EachRow(ctx, api, sql, "", func(row patchspec.Row) {
		report := row.Report()

		// Without an error, a stored report repeats its doubt, such as its age, in that field.
		hasError := report.Error != "" && report.Error != report.Doubt()
		installFailed := hasError || report.Counts[patchspec.Failed] > 0
		outOfService := report.Drained != "" || len(report.Stopped) > 0
		if installFailed || outOfService {
			names = append(names, row["node"])
		}
	})
	return names, err
}

// failedPackages lists the versions in a snapshot that have failed or were undone since it was created.
func failedPackages(ctx context.Context, api *client.Client, v *View) ([]string, error) {
	const noLimit = 0
	history, err := patching.Changes(ctx, api, nil, v.Time(), noLimit)
	if err != nil {
		return nil, err
	}
	failed := failedVersions(history.Changes)
	if len(failed) == 0 {
		return nil, nil
	}

	manifest, err := v.ReadManifest(ctx, api)
	if err != nil {
		return nil, err
	}
	var inSnapshot []string
	for _, version := range failed {
		isVersion := func(e fileset.Entry) bool { return e.Name == exportspec.PackagePrefix+version }
		if slices.ContainsFunc(manifest.Files, isVersion) {
			inSnapshot = append(inSnapshot, version)
		}
	}
	return inSnapshot, nil
}

// failedVersions returns each "name.arch version" that a host failed to install or has downgraded.
// Only a host's latest change of a package counts, so a successful retry clears a failure.
func failedVersions(newestFirst []patchspec.Row) []string {
	type hostPackage struct{ host, name string }
	seen := map[hostPackage]bool{}
	failed := map[string]bool{}

	for _, change := range newestFirst {
		key := hostPackage{host: change["InstanceId"], name: change["Package"]}
		if seen[key] {
			continue
		}
		seen[key] = true

		switch {
		case change["Action"] == patchspec.Downgrade:
			failed[key.name+" "+change["OldVersion"]] = true
		case change["Result"] == string(patchspec.Failed):
			failed[key.name+" "+change["NewVersion"]] = true
		}
	}
	return slices.Sorted(maps.Keys(failed))
}
