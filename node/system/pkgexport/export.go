package pkgexport

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/textlist"
	"fleet/node/spec/exportspec"
	"fleet/node/spec/fileset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/snapshot"
	"fleet/node/system/pkgmanager"
)

// Export is one run of an export, which downloads a snapshot of the updates that other hosts need.
// Those hosts are in an air-gapped network, so this machine knows them only from the Request.
//
// The Request groups the hosts into systems, which share their package sources. For each system,
// Run selects the versions that its hosts may install (choose.go), and then downloads them.
type Export struct {
	exportspec.ExportOptions
	Request *exportspec.Request

	// Has reports whether a file need not be saved. Save takes a file from a temporary path.
	Has  func(fileset.File) bool
	Save func(f fileset.File, path string) error

	Progress func(text string)
	Notes    []string // warnings for the user

	// Incomplete is set if some hosts cannot get all of their updates from the snapshot. Notes has the reasons.
	Incomplete bool

	// Gaps are short warnings for those who import the result. Unlike Notes, they have no URLs or
	// tool output, which could reveal this machine's mirrors and proxies.
	Gaps []string

	Root string // of this machine's configuration; empty for "/"

	own     *ownRepositories                 // those that this machine itself is configured to use
	tokens  exportspec.Tokens                // to hide in messages
	dir     string                           // temporary working directory
	entries map[fileset.File][]fileset.Entry // the snapshot so far; a file can have several names
	indexes map[string]fileset.File          // the content of each index, by name

	byChecksum map[pkgmanager.Checksum]fileset.File // the packages so far whose index has no SHA-256

	// These could not be downloaded, and are left out.
	badLists    []exportspec.AptList
	badPackages []patchspec.Target

	// added has the extra packages that the user named in Add. The value is why the package cannot
	// be installed, or nil once some host can install it.
	added map[patchspec.Named]error
}

// Run returns the files of the snapshot. Its errors and notes omit the credentials in URLs.
func (x *Export) Run(ctx context.Context) ([]fileset.Entry, error) {
	x.tokens = x.Request.Tokens()
	files, err := x.run(ctx)

	// The user must see the servers that they approve, so a host's "tokens" must not hide those.
	if _, unfamiliar := errors.AsType[*exportspec.UnfamiliarError](err); err == nil || unfamiliar {
		return files, err
	}

	text, hint := x.tokens.Hide(err.Error()), x.tokens.Hide(fleet.HintOf(err))
	if text == err.Error() && hint == fleet.HintOf(err) {
		return nil, err
	}
	return nil, fleet.Errorf(fleet.KindOf(err), "%s", text).WithHint("%s", hint)
}

func (x *Export) run(ctx context.Context) (files []fileset.Entry, err error) {
	x.entries = map[fileset.File][]fileset.Entry{}
	x.indexes = map[string]fileset.File{}
	x.byChecksum = map[pkgmanager.Checksum]fileset.File{}
	x.added = map[patchspec.Named]error{}
	if err := x.checkRepositoryOptions(); err != nil {
		return nil, err
	}
	if err := x.parseAddedPackages(); err != nil {
		return nil, err
	}

	for _, s := range x.Request.Systems {
		x.chooseAmazonRelease(&s.Sources)
	}

	x.own = readOwnRepositories(ctx, x.Root)
	if err := x.checkOrigins(); err != nil {
		return nil, err
	}

	x.dir, err = os.MkdirTemp(cmp.Or(os.Getenv("TMPDIR"), "/var/tmp"), "fleet-export-")
	if err != nil {
		return nil, err
	}
	defer rmtree.All(x.dir) //nolint:errcheck // it is temporary
	if err := x.updateAptLists(ctx); err != nil {
		return nil, err
	}

	// Choose for all systems first, so that a bad request fails before any package is downloaded.
	chosen, err := x.selectAllPackages(ctx)
	if err != nil {
		return nil, err
	}

	for i, c := range chosen {
		if err := x.fetch(ctx, c); err != nil {
			return nil, fmt.Errorf("%s: %w", c.product, err)
		}
		if err := x.checkPackageSigners(ctx, &x.Request.Systems[i].Sources, c.imitation, c.needed); err != nil {
			return nil, err
		}
	}
	for _, entries := range x.entries {
		files = append(files, entries...)
	}
	return files, nil
}

// selectAllPackages returns one choice for each system of the request, in the same order.
func (x *Export) selectAllPackages(ctx context.Context) ([]*choice, error) {
	var chosen []*choice
	for i, s := range x.Request.Systems {
		root := filepath.Join(x.dir, fmt.Sprint(i))
		c, err := x.selectSystemPackages(ctx, s, root)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", s.Product(), err)
		}
		chosen = append(chosen, c)
	}

	// Single repositories and hosts may fail, but it is an error if all of them do.
	if x.Incomplete && len(x.indexes) == 0 {
		return nil, withRepositoryHint(errors.New("no repository could be read"))
	}
	for n, err := range x.added {
		if err != nil {
			return nil, fleet.Errorf(fleet.NotFound, "cannot add %s for any host: %v", n, err)
		}
	}
	return chosen, nil
}

// checkRepositoryOptions rejects entries of x.Skip and x.Mirrors that match no host's repository.
func (x *Export) checkRepositoryOptions() error {
	var urls, ids []string
	for _, s := range x.Request.Systems {
		urls = append(urls, s.URLs()...)
		for _, repo := range s.Repositories {
			ids = append(ids, repo.ID)
		}
	}

	for _, entry := range slices.Concat(x.Skip, slices.Collect(maps.Keys(x.Mirrors))) {
		matchesURL := slices.ContainsFunc(urls, func(url string) bool { return snapshot.HasURLPrefix(url, entry) })
		if !matchesURL && !slices.Contains(ids, entry) {
			return fleet.Errorf(fleet.Invalid, "no host has the repository %.200s", entry).
				WithHint("they have: %s", strings.Join(textlist.Union(urls, ids), ", "))
		}
	}
	return nil
}

// parseAddedPackages enters the packages of x.Add in x.added, each with an error that stays until
// the package has been tried.
func (x *Export) parseAddedPackages() error {
	if len(x.Add) == 0 {
		return nil
	}
	names, err := patchspec.ParseNames(patchspec.Present, x.Add)
	if err != nil {
		return err
	}
	for _, n := range names {
		x.added[n] = errors.New("no system has it")
	}
	return nil
}

// downloadURL returns where to download a repository, and whether the user chose that. The keys of
// x.Mirrors are repository IDs or URL prefixes: with http://a=http://b, http://a/debian becomes
// http://b/debian.
func (x *Export) downloadURL(id, url string) (string, bool) {
	if to := x.Mirrors[id]; to != "" {
		return to, true
	}

	// A prefix sorts before its extensions, so searching backward finds the longest match.
	prefixes := slices.Sorted(maps.Keys(x.Mirrors))
	for _, from := range slices.Backward(prefixes) {
		if snapshot.HasURLPrefix(url, from) {
			rest := url[len(strings.TrimRight(from, "/")):]
			return strings.TrimRight(x.Mirrors[from], "/") + rest, true
		}
	}
	return url, false
}

func (x *Export) note(format string, args ...any) {
	if text := x.tokens.Hide(fmt.Sprintf(format, args...)); !slices.Contains(x.Notes, text) {
		x.Notes = append(x.Notes, text)
	}
}

// withRepositoryHint adds the remedies to an error about a repository.
func withRepositoryHint(err error) error {
	return fleet.Errorf(fleet.Conflict, "cannot download the indexes: %v", err).
		WithHint("for a repository that this machine cannot use, add --mirror URL=OTHER_URL, or leave it out with --skip URL")
}

func now() time.Time { return time.Now().UTC().Truncate(time.Second) }
