// Package cves imports vulnerability data, reads the exposure of hosts, and records accepted risks.
//
// A "release" here is one version of a Linux distribution, and the fleet stores one set of security
// advisories for each. CISA's catalog of known exploited vulnerabilities, advisory.KEV, applies to
// all hosts, but is stored as if it were another release.
package cves

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/query"
	"fleet/node/operator/stores"
	"fleet/node/spec/advisory"
	"fleet/node/spec/fileset"
)

// Data is the advisory data of a release, or a release of the fleet that has none.
type Data struct {
	Release    advisory.Release `json:"Release"`
	Hosts      int              `json:"Hosts"`
	Records    int              `json:"Records"`
	Newest     time.Time        `json:"Newest,omitzero"`
	MaxAgeDays int              `json:"MaxAgeDays,omitempty"`
	Problem    string           `json:"Problem,omitempty"`
	Result     string           `json:"Result,omitempty"` // of an import
}

// notImported is the Problem of a release for which the fleet has no advisories.
const notImported = "not imported"

// List returns the imported releases and those of the hosts. If only the hosts cannot be counted,
// it returns the imported releases together with the error.
func List(ctx context.Context, api *client.Client, now time.Time) (map[advisory.Release]*Data, error) {
	stored, err := definitions.AllReadable(ctx, api, fleet.AdvisoriesType)
	if err != nil {
		return nil, err
	}
	unconfirmed, err := stores.Lost(ctx, api, fleet.AdvisoriesType)
	if err != nil {
		return nil, err
	}

	// No host has KEV as its release, so list it here in case it has not been imported.
	all := map[advisory.Release]*Data{advisory.KEV: {Release: advisory.KEV, Problem: notImported}}
	for i := range stored {
		set, err := advisory.ParseSet(stored[i].Bytes())
		if err != nil {
			return nil, fmt.Errorf("%s: %w", stored[i].Name, err)
		}

		data := &Data{Release: advisory.Release(stored[i].Name)}
		data.updateFrom(set, now)
		if unconfirmed[stored[i].Name] {
			data.Problem = "no voter has confirmed its copy"
		}
		all[data.Release] = data
	}

	err = addHostCounts(ctx, api, all)
	return all, err
}

// addHostCounts sets the number of hosts of each release, and adds the releases that all lacks.
func addHostCounts(ctx context.Context, api *client.Client, all map[advisory.Release]*Data) error {
	const sql = "SELECT PlatformId, PlatformVersion, count(*) FROM instance GROUP BY 1, 2"

	// Ask returns a result even with an error, so count any rows that it has.
	systems, err := query.Ask(ctx, api, fleet.QueryInventoryRequest{Query: sql})
	for _, row := range query.Texts(systems) {
		platform, version, count := row[0], row[1], row[2]
		release := advisory.ReleaseOf(platform, version)
		if release == "" {
			continue
		}
		if all[release] == nil {
			all[release] = &Data{Release: release, Problem: notImported}
		}

		var hosts int
		_, _ = fmt.Sscan(count, &hosts) //nolint:errcheck // it is a count
		all[release].Hosts += hosts
	}
	return err
}

// updateFrom makes d describe a set of advisories.
func (d *Data) updateFrom(set *advisory.Set, now time.Time) {
	d.Records = set.Records
	d.Newest = set.Time()
	d.MaxAgeDays = set.MaxAgeDays
	d.Problem = ""
	if set.TooOld(d.Release, now) != "" {
		d.Problem = "too old"
	}
}

// Sorted orders the result of List.
func Sorted(all map[advisory.Release]*Data) []*Data {
	return operator.Map(slices.Sorted(maps.Keys(all)), func(r advisory.Release) *Data { return all[r] })
}

// Import replaces the data of the releases that its sources have.
type Import struct {
	stores.Transfer
	Releases   []string // to keep, besides those of the hosts and those imported earlier
	MaxAgeDays int      // 0 keeps each release's limit
	Force      bool     // also replace newer or larger data
	DryRun     bool

	Notes []string // warnings for the user
}

// ErrOlder is the cause of an import that would replace newer data.
var ErrOlder = errors.New("it is older")

// Run imports from files, folders and URLs, and returns the releases that it has imported.
//
// If a release or record is rejected, Run imports the others and also returns an error. Otherwise,
// a single bad record would keep the data of every release from being updated.
func (im *Import) Run(ctx context.Context, api *client.Client, sources []string) (imported []*Data, _ error) {
	if len(sources) == 0 {
		return nil, fleet.Errorf(fleet.Invalid, "no advisories to import")
	}

	voters, err := stores.Begin(ctx, api, fleet.AdvisoriesType, im.Transfer)
	if err != nil {
		return nil, err
	}
	all, err := List(ctx, api, im.Now())
	if err != nil {
		return nil, err
	}
	for _, name := range im.Releases {
		if release := advisory.Release(name); all[release] == nil {
			all[release] = &Data{Release: release}
		}
	}

	// The sources can cover many releases. Reduce them to one file for each release in all.
	reducer := &Reducer{
		Now:      im.Now(),
		Progress: im.Progress,
		Keep:     func(release advisory.Release) bool { return all[release] != nil },
		Later:    slices.Sorted(maps.Keys(all)),
	}
	defer reducer.Close()
	reduced, err := reducer.Read(ctx, sources)
	if err != nil {
		return nil, err
	}
	if len(reduced) == 0 {
		return nil, allSkippedError(reducer.Skipped)
	}
	im.Notes = append(im.Notes, reducer.Notes...)

	var items []stores.Item // in the same order as imported
	rejectionErr := reducer.LeftOut()
	for _, next := range reduced {
		data := all[next.Release]
		if err := im.check(data, next); err != nil {
			rejectionErr = im.chooseRejection(rejectionErr, err)
			continue
		}
		items = append(items, im.stage(data, next))
		imported = append(imported, data)
	}

	for _, d := range Sorted(all) {
		if d.Records == 0 {
			im.Notes = append(im.Notes, "the fleet has no data for "+string(d.Release))
		}
	}
	im.Notes = append(im.Notes, voters.Notes...)
	if im.DryRun || len(items) == 0 {
		return imported, rejectionErr
	}

	done, err := voters.Put(ctx, items)
	if err != nil {
		return nil, err
	}
	for i, changed := range done {
		imported[i].Result = "unchanged"
		if changed {
			imported[i].Result = "imported"
		}
	}
	return imported, rejectionErr
}

// allSkippedError explains that the sources have only releases that the fleet does not need.
func allSkippedError(skipped map[advisory.Release]bool) error {
	var names []string
	for _, release := range slices.Sorted(maps.Keys(skipped)) {
		names = append(names, string(release))
	}
	return fleet.Errorf(fleet.Conflict, "the advisories are for %s, which no host has", strings.Join(names, ", ")).
		WithHint("to import one anyway, add --release %s", names[0])
}

// stage returns the item that stores next, and updates d to describe it. It adds a note if the new
// data is already too old.
func (im *Import) stage(d *Data, next *Reduced) stores.Item {
	set := &advisory.Set{
		Newest:     next.Newest.Format(time.RFC3339),
		Records:    next.Records,
		MaxAgeDays: cmp.Or(im.MaxAgeDays, d.MaxAgeDays, advisory.DefaultMaxAgeDays),
	}

	d.updateFrom(set, im.Now())
	if d.Problem != "" {
		im.Notes = append(im.Notes, set.TooOld(d.Release, im.Now())+", so hosts are unknown: import newer data, or raise --max-age")
	}
	d.Result = "checked"

	content := func(files fleet.FileSet, _ fileset.File) []byte {
		set.FileSet = files
		return advisory.Encode(set)
	}
	return stores.Item{Name: string(next.Release), Path: next.Path, Content: content}
}

// chooseRejection returns the error that Run reports, and turns the other into a note.
// Callers may tolerate ErrOlder, so it must not hide another cause.
func (im *Import) chooseRejection(earlier, next error) error {
	switch {
	case earlier == nil:
		return next
	case errors.Is(earlier, ErrOlder):
		im.Notes = append(im.Notes, earlier.Error())
		return next
	default:
		im.Notes = append(im.Notes, next.Error())
		return earlier
	}
}

// check rejects data that is older or much smaller than the fleet's, such as an outdated copy or a
// partial download. Importing it would drop advisories, and make vulnerable hosts look safe.
func (im *Import) check(have *Data, next *Reduced) error {
	const hint = "an import replaces all data of a release, so include the vendor's complete data; to replace it anyway, use: fleet cve import --force"
	switch {
	case im.Force:
		return nil
	case next.Newest.Before(have.Newest):
		return fleet.Errorf(fleet.Conflict, "the new data for %s ends on %s, and the fleet's on %s: %w", have.Release,
			next.Newest.Format(time.DateTime), have.Newest.UTC().Format(time.DateTime), ErrOlder).WithHint(hint)
	case next.Records < have.Records-have.Records/10: // more than a tenth is missing
		return fleet.Errorf(fleet.Conflict, "the new data for %s has %s, and the fleet's has %d",
			have.Release, operator.Count(next.Records, "record"), have.Records).WithHint(hint)
	}
	return nil
}

// ParseID returns the canonical form of a CVE or advisory ID. For example, "cve-2024-3094",
// "2024-3094" and "DEBIAN-CVE-2024-3094" all become "CVE-2024-3094".
func ParseID(text string) (string, error) {
	// Pasted text can have typographic hyphens.
	text = strings.NewReplacer("\u2010", "-", "\u2011", "-", "\u2013", "-").Replace(strings.TrimSpace(text))
	upper := strings.ToUpper(text)

	withoutVendor := upper[strings.IndexByte(upper, '-')+1:] // for DEBIAN-CVE-...
	for _, id := range []string{upper, "CVE-" + upper, withoutVendor} {
		if advisory.IsCVE(id) {
			return id, nil
		}
	}

	// Otherwise it can be a vendor's advisory. Those of openSUSE are not all in upper case.
	if advisory.CheckID(upper) == nil {
		return strings.Replace(upper, "OPENSUSE", "openSUSE", 1), nil
	}
	return "", operator.Usagef("%v", advisory.CheckID(text))
}

// Exposure returns the vulnerabilities of the hosts.
func Exposure(ctx context.Context, api *client.Client, req fleet.DescribeExposureRequest) (*fleet.DescribeExposureResult, error) {
	result, err := api.Exposure(ctx, req)
	if err != nil {
		return result, err
	}

	aboutOneCVE := req.CVE != "" && !req.ByHost
	if aboutOneCVE && len(result.Vulnerabilities) != 1 {
		return nil, fleet.Errorf(fleet.Corrupt, "the voter described %d vulnerabilities instead of one", len(result.Vulnerabilities))
	}
	if aboutOneCVE && result.NotAffected == nil {
		return nil, fleet.Errorf(fleet.Corrupt, "the voter did not count the hosts that are not affected")
	}
	return result, nil
}

// Accept stores an acceptance, and reports whether it has changed.
func Accept(ctx context.Context, api *client.Client, cve string, a *advisory.Acceptance) (changed bool, _ error) {
	content := advisory.Encode(a)
	if err := definitions.Check(fleet.RiskAcceptanceType, cve, content, nil); err != nil {
		return false, operator.Usagef("%v", err)
	}
	done, err := definitions.Put(ctx, api, fleet.RiskAcceptanceType, []client.Change{definitions.NewVersion(cve, content, nil)}, nil)
	if err != nil {
		return false, err
	}
	return !done[0].Unchanged, nil
}

// Fixable reports whether an update, restart or reboot fixes a vulnerability on some host.
func Fixable(v *fleet.Vulnerability) bool {
	return v.ByStatus[fleet.FixAvailable]+v.ByStatus[fleet.StillRunning] > 0
}
