package cves

// Vendors publish security advisories as OSV records, in archives that cover many OS releases.
// This file reduces such input to one compact file for each release, which can then be imported.
// unpack.go reads the files and archives, and passes each record to appendRecord.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/operator"
	"fleet/node/spec/advisory"
	"fleet/node/system/outbound"
)

// Reduced is the output file with the advisories of one OS release.
type Reduced struct {
	Release advisory.Release `json:"Release"`
	Records int              `json:"Records"`
	Newest  time.Time        `json:"Newest"`
	Path    string           `json:"-"`

	ids     map[string]bool
	inForce bool // some record is not withdrawn
	file    *os.File
	out     *advisory.Writer
}

// Reducer streams advisories from any number of sources into one temporary file for each release.
type Reducer struct {
	Keep     func(advisory.Release) bool // nil keeps all
	Later    []advisory.Release          // these also learn of the CVEs that are listed only for earlier releases
	Now      time.Time
	Progress func(text string)

	Skipped map[advisory.Release]bool // the releases that Keep has rejected
	Notes   []string                  // warnings for the user

	dir      string
	releases map[advisory.Release]*Reduced
	seen     int    // records of supported releases
	reading  string // the name of the current file or member of an archive
	invalid  advisory.InvalidRecordsError
}

// LeftOut returns an error that names the invalid records that Read has skipped, or nil.
func (r *Reducer) LeftOut() error {
	if r.invalid.Count == 0 {
		return nil
	}
	return fmt.Errorf("left out %s, so CVEs may be missing: %w", operator.Count(r.invalid.Count, "advisory record"), &r.invalid)
}

// Close removes the files.
func (r *Reducer) Close() {
	for _, one := range r.releases {
		_ = one.file.Close() //nolint:errcheck // it is removed
	}
	if r.dir != "" {
		_ = rmtree.All(r.dir) //nolint:errcheck // it is temporary
	}
}

// Read reads files, folders and https URLs, and returns the complete files. Check LeftOut afterward.
func (r *Reducer) Read(ctx context.Context, sources []string) (all []*Reduced, err error) {
	r.releases = map[advisory.Release]*Reduced{}
	r.Skipped = map[advisory.Release]bool{}
	r.dir, err = os.MkdirTemp("", "fleet-advisories-")
	if err != nil {
		return nil, err
	}

	for _, source := range sources {
		name, err := r.readSource(ctx, source)
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		if _, namesFile := errors.AsType[*fs.PathError](err); namesFile {
			return nil, err
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}

	return r.finish()
}

// finish completes the files. It omits a release whose records are all withdrawn, as happens when
// its vendor stops covering it.
func (r *Reducer) finish() (all []*Reduced, _ error) {
	for _, release := range slices.Sorted(maps.Keys(r.releases)) {
		one := r.releases[release]
		if len(one.ids) == 0 {
			continue // the sources have only its earlier releases
		}
		if !one.inForce {
			r.Notes = append(r.Notes, fmt.Sprintf("left out %s, because all of its advisories are withdrawn", release))
			continue
		}
		if err := one.finish(); err != nil {
			return nil, err
		}
		all = append(all, one)
	}

	if r.seen == 0 && r.invalid.Count > 0 {
		return nil, fmt.Errorf("there are no valid advisories: %w", &r.invalid)
	}
	if len(all) == 0 && len(r.Notes) > 0 {
		return nil, fleet.Errorf(fleet.Conflict, "no advisories remain: %s", strings.Join(r.Notes, "; "))
	}
	return all, nil
}

// readSource reads one file, folder or URL. It also returns the name to use for it in errors.
func (r *Reducer) readSource(ctx context.Context, source string) (name string, err error) {
	name = source
	countBefore := r.recordsRead()
	if strings.Contains(source, "://") {
		name, err = r.download(ctx, source)
	} else {
		err = r.readPath(ctx, source)
	}
	if err != nil {
		return name, err
	}

	if r.recordsRead() == countBefore {
		return name, errors.New("it has no advisories for Debian, Ubuntu, AlmaLinux, Rocky Linux, Red Hat or SUSE, and is not CISA's catalog")
	}
	return name, nil
}

// recordsRead returns the number of records so far, including invalid ones.
func (r *Reducer) recordsRead() int { return r.seen + r.invalid.Count }

// finish closes the file of a release, and checks that it can be imported.
func (r *Reduced) finish() error {
	if err := errors.Join(r.out.Close(), r.file.Close()); err != nil {
		return err
	}

	info, err := os.Stat(r.Path)
	if err != nil {
		return err
	}
	if info.Size() > advisory.MaxFile {
		return fleet.Errorf(fleet.TooLarge, "the advisories for %s exceed %d MiB after compression", r.Release, advisory.MaxFile>>20)
	}
	if r.Newest.IsZero() {
		return fleet.Errorf(fleet.Conflict, "all advisories for %s are withdrawn, undated or dated in the future", r.Release).
			WithHint("check this machine's clock")
	}

	r.Records = len(r.ids)
	return nil
}

// download reads the advisories at a URL. It returns the URL without the parts that can be secret.
func (r *Reducer) download(ctx context.Context, address string) (name string, _ error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" || u.User != nil {
		return "invalid URL", errors.New("expected https://HOST/PATH, without a user or password")
	}

	name = u.Host + u.Path
	r.Progress("downloading " + name)
	f, err := os.Create(filepath.Join(r.dir, "download"))
	if err != nil {
		return name, err
	}
	err = outbound.Fetch(ctx, outbound.Request{URL: address}, f)
	if err := errors.Join(err, f.Close()); err != nil {
		return name, err
	}
	return name, r.readFile(ctx, f.Name())
}

// outputFor returns the file of a release, which it creates on first use.
func (r *Reducer) outputFor(release advisory.Release) (*Reduced, error) {
	if output := r.releases[release]; output != nil {
		return output, nil
	}
	if len(r.releases) == advisory.MaxReleases {
		return nil, fleet.Errorf(fleet.TooLarge, "the advisories are for more than %d releases", advisory.MaxReleases)
	}

	name := filepath.Join(r.dir, string(release))
	file, err := os.Create(name)
	if err != nil {
		return nil, err
	}
	output := &Reduced{Release: release, Path: name, ids: map[string]bool{}, file: file}
	r.releases[release] = output // so that Close finds the file, even if the next step fails
	output.out, err = advisory.NewWriter(file, release)
	return output, err
}

// appendRecord appends a record to the file of its release.
func (r *Reducer) appendRecord(release advisory.Release, record *advisory.Record) error {
	const recordsPerProgress = 1000
	r.seen++
	if r.seen%recordsPerProgress == 0 {
		r.Progress(fmt.Sprintf("reading: %d records", r.seen))
	}
	if err := r.passToLater(release, record); err != nil {
		return err
	}
	if r.Keep != nil && !r.Keep(release) {
		r.Skipped[release] = true
		return nil
	}

	one, err := r.outputFor(release)
	if err != nil {
		return err
	}

	// Newest shows whether the vendor still covers the release. It uses the date of publication,
	// because a vendor's tools can modify old records after coverage has ended.
	published := time.Unix(record.Published, 0).UTC()
	plausibleDate := record.Published > 0 && published.Before(r.Now.AddDate(0, 0, 1))
	if !record.Withdrawn && plausibleDate && published.After(one.Newest) {
		one.Newest = published
	}
	if !record.Withdrawn {
		one.inForce = true
	}
	one.ids[record.ID] = true
	return one.out.Add(record)
}

// passToLater adds a record's packages to the files of the later releases that it omits, because a
// host can keep such a package through an upgrade. They do not count as records of those releases.
func (r *Reducer) passToLater(release advisory.Release, record *advisory.Record) error {
	for _, later := range r.Later {
		leftovers := record.ForLater(release, later)
		if leftovers == nil {
			continue
		}
		one, err := r.outputFor(later)
		if err != nil {
			return err
		}
		if err := one.out.Add(leftovers); err != nil {
			return err
		}
	}
	return nil
}
