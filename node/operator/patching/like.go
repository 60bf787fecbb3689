package patching

// With --like, hosts install the package versions that some reference hosts already run, such as
// those in staging. This file reads those versions from the inventory, and encodes them as the
// patch command's Like parameter, which has one entry for each platform.

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/lib/pkgversion"
	"fleet/node/operator"
	"fleet/node/operator/query"
	"fleet/node/operator/targets"
	"fleet/node/spec/definition"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/storedreason"
)

// referenceHost is a host with the newest installed version of each package, by name.arch.
type referenceHost struct {
	name, product string
	versions      map[string]string
}

func (set *Set) resolve(ctx context.Context, api *client.Client, sets []string) ([]fleet.NodeView, error) {
	s, err := targets.Resolve(ctx, api, targets.Selector{Sets: sets})
	if err != nil {
		return nil, err
	}
	set.Notes = append(set.Notes, s.Notes...)
	return s.Nodes, s.Require()
}

// buildLikeParameter returns the value of the patch document's Like parameter for the reference hosts in sets.
func (set *Set) buildLikeParameter(ctx context.Context, api *client.Client, sets []string) ([]string, error) {
	nodes, err := set.resolve(ctx, api, sets)
	if err != nil {
		return nil, err
	}
	references := NewSet(nodes, set.Now)
	entries, err := references.Versions(ctx, api)
	set.Notes = append(set.Notes, references.Notes...)
	return entries, err
}

// Versions returns the parameter Like that selects the package versions of these hosts.
func (set *Set) Versions(ctx context.Context, api *client.Client) ([]string, error) {
	set.Brief = true
	if err := set.Load(ctx, api, MaxAge{}); err != nil {
		return nil, err
	}

	var hosts []referenceHost
	for _, h := range set.Sorted() {
		ignoreChangedApprovals(h.Report)
		if err := checkReferenceHost(h); err != nil {
			return nil, err
		}
		versions, err := installedVersions(ctx, api, h)
		if err != nil {
			return nil, err
		}

		if len(h.Report.Reboot)+len(h.Report.Restart) > 0 {
			set.Notes = append(set.Notes, "reference host "+h.Name+" needs a reboot or restart, so it does not run all of its versions yet")
		}
		hosts = append(hosts, referenceHost{h.Name, h.Report.Product, versions})
	}
	return mergeReferenceVersions(hosts)
}

// ignoreChangedApprovals clears r.Stale if its cause is a newly approved patch or another snapshot.
// Those affect which patches are missing, but not which versions are installed. r may be nil.
func ignoreChangedApprovals(r *patchspec.Report) {
	if r != nil && (storedreason.IsNewlyApproved(r.Stale) || r.OtherSnapshot) {
		r.Stale = ""
	}
}

func errUnusableReference(h *Host, why string) error {
	return fleet.Errorf(fleet.Conflict, "reference host %s %s", h.Name, why).WithHint("fix and scan that host, or leave it out")
}

// checkReferenceHost fails unless h has a current report that shows no failure.
func checkReferenceHost(h *Host) error {
	if doubt := h.Doubt(); doubt != "" { // includes a host without a report
		return errUnusableReference(h, "is unknown: "+doubt)
	}
	if h.Report.System() == definition.Windows {
		return fleet.Errorf(fleet.Invalid, "--like is not supported on Windows, which reference host %s runs", h.Name).
			WithHint("name the updates with --only, or use ApproveUntilDate")
	}
	if h.Report.Counts[patchspec.Failed]+len(h.Report.Stopped) > 0 {
		return errUnusableReference(h, "has failed patches or services")
	}

	problem := cmp.Or(h.Report.Drained, h.Report.Error)
	if h.Report.Operation == patchspec.Install && problem != "" && !storedreason.IsNewlyApproved(problem) {
		return errUnusableReference(h, "failed its last installation: "+problem)
	}
	return nil
}

// installedVersions returns the newest installed version of each package, by name.arch. Some
// packages, such as kernels, are installed in several versions.
func installedVersions(ctx context.Context, api *client.Client, h *Host) (map[string]string, error) {
	manager, compare := "rpm", pkgversion.RPM
	if definition.UsesApt(h.Report.System()) {
		manager, compare = "dpkg", pkgversion.Deb
	}

	// rpm lists its signing keys as packages named gpg-pubkey, which the query leaves out.
	versions := map[string]string{}
	const format = `SELECT Name, Architecture, FullVersion
		FROM application
		WHERE node_id = %s AND Manager = '%s' AND Name != 'gpg-pubkey'
		ORDER BY 1, 2, 3`
	sql := fmt.Sprintf(format, query.Literal(string(h.InstanceId)), manager)
	result, err := query.EachRow(ctx, api, sql, "", func(row patchspec.Row) {
		id := row["Name"] + "." + row["Architecture"]
		version := strings.TrimPrefix(row["FullVersion"], "0:") // 0 is the default epoch
		if versions[id] == "" || compare(version, versions[id]) > 0 {
			versions[id] = version
		}
	}, h.InstanceId)
	if err != nil {
		return nil, err
	}

	for _, u := range result.Unknown {
		if u.InstanceId == h.InstanceId {
			return nil, errUnusableReference(h, "is unknown: "+query.UnknownCause(u))
		}
	}
	if len(versions) == 0 {
		return nil, errUnusableReference(h, "has no packages in its inventory")
	}
	return versions, nil
}

// versionLines returns a line such as "openssl.amd64 3.0.11-1" for each package.
func versionLines(versions map[string]string) []string {
	return operator.Map(slices.Collect(maps.Keys(versions)), func(id string) string { return id + " " + versions[id] })
}

// mergeReferenceVersions returns the entry of the Like parameter for each platform.
func mergeReferenceVersions(hosts []referenceHost) (entries []string, err error) {
	platforms := map[string][]referenceHost{}
	for _, h := range hosts {
		platform := patchspec.PlatformOf(h.product, versionLines(h.versions))
		platforms[platform] = append(platforms[platform], h)
	}

	for _, platform := range slices.Sorted(maps.Keys(platforms)) {
		versions, err := agreedVersions(platforms[platform])
		if err != nil {
			return nil, err
		}

		names := nodeset.Fold(operator.Map(platforms[platform], func(h referenceHost) string { return h.name }))
		entry, err := patchspec.CarryVersions(platform, names, versionLines(versions))
		if err != nil {
			return nil, err
		}
		entries = append(entries, entry)
	}
	return entries, nil
}

// agreedVersions returns the packages of all hosts. They must agree on the packages they share.
func agreedVersions(hosts []referenceHost) (map[string]string, error) {
	versions := map[string]string{}
	from := map[string]string{} // the host that has each version
	for _, h := range hosts {
		for _, id := range slices.Sorted(maps.Keys(h.versions)) {
			if other, ok := versions[id]; ok && other != h.versions[id] {
				return nil, fleet.Errorf(fleet.Conflict, "the reference hosts disagree: %s is %s on %s and %s on %s",
					id, other, from[id], h.versions[id], h.name).
					WithHint("see all differences with: fleet inventory diff %s %s", from[id], h.name)
			}
			versions[id] = h.versions[id]
			from[id] = h.name
		}
	}
	return versions, nil
}
