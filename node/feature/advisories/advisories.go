// Package advisories keeps the imported vulnerability data in a voter's memory. Package
// inventorydb matches it against the inventory, and hosts ask for it to patch by CVE.
//
// The data is imported separately for each release of an operating system, such as Debian 12. It is
// too large for the replicated state, which has only an advisory.Set with the digest of a manifest.
// The manifest names the data file, and package filestore keeps both on the voters.
package advisories

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/advisory"
	"fleet/node/spec/warning"
	"fleet/raftfsm/state"
)

// Voter is the interface to the quorum member that a Library runs on.
type Voter interface {
	Store() *state.Store
	Read(ctx context.Context) (*state.Store, error)
	Stamp() time.Time
}

// Library loads the data of each release once.
type Library struct {
	voter Voter
	files *filestore.Store

	mu     sync.Mutex // guards loaded, and is held while loading
	loaded map[advisory.Release]cachedData
}

type cachedData struct {
	manifest string // changes when different data is imported
	data     *advisory.Data
}

// New returns the Library of a voter.
func New(v Voter, files *filestore.Store) *Library {
	return &Library{voter: v, files: files, loaded: map[advisory.Release]cachedData{}}
}

// importedSets returns the current import of each release. It skips definitions that it cannot parse.
func importedSets(store *state.Store) map[advisory.Release]*advisory.Set {
	all := map[advisory.Release]*advisory.Set{}
	for _, d := range store.DefinitionsOfType(fleet.AdvisoriesType) {
		if d.Newest().Removed {
			continue
		}
		if set, err := advisory.ParseSet(store.DefinedContent(d.Newest().Content)); err == nil {
			all[advisory.Release(d.Name)] = set
		}
	}
	return all
}

// Run loads new data before the first query needs it, and releases removed data.
func (l *Library) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		store := l.voter.Store()
		changed := store.WatchDefinitions()
		current := importedSets(store)

		l.mu.Lock()
		maps.DeleteFunc(l.loaded, func(release advisory.Release, _ cachedData) bool { return current[release] == nil })
		l.mu.Unlock()

		for release, set := range current {
			_, _ = l.load(ctx, store, release, set) //nolint:errcheck // a query tries again, and reports it
		}

		select {
		case <-ctx.Done():
		case <-changed:
		case <-store.Abandoned():
		}
	}
	return nil
}

// fetchTime leaves a query enough time to report that the data cannot be read.
const fetchTime = 8 * time.Second

// load returns the data of an import from memory, or else fetches and parses its file.
func (l *Library) load(ctx context.Context, store *state.Store, release advisory.Release, set *advisory.Set) (*advisory.Data, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if known := l.loaded[release]; known.manifest == set.Manifest {
		return known.data, nil
	}

	ctx, cancel := context.WithTimeout(ctx, fetchTime)
	defer cancel()
	from := l.files.From(store.Trust().VoterIDs()).For(fleet.AdvisoriesType)
	file, err := from.Single(ctx, set.Manifest)
	if err != nil {
		return nil, err
	}
	digest, _ := fleet.ParseDigest(file.SHA256) //nolint:errcheck // the manifest is valid
	b, err := from.Bytes(ctx, digest, advisory.MaxFile)
	if err != nil {
		return nil, err
	}

	data, err := advisory.Load(bytes.NewReader(b))
	if err != nil {
		return nil, err
	}
	if data.Release != release {
		return nil, fmt.Errorf("the file is for %q", data.Release)
	}

	data.Newest = set.Time().UTC()
	l.loaded[release] = cachedData{manifest: set.Manifest, data: data}
	return data, nil
}

// Data returns the data of a release, or nil if it is missing or unreadable. If problem is not empty,
// a host without findings must not be reported as safe. Outdated data is returned along with a
// problem: its findings still count, but newer ones may be missing.
func (l *Library) Data(ctx context.Context, store *state.Store, release advisory.Release) (_ *advisory.Data, problem string) {
	set := importedSets(store)[release]
	if set == nil && release == advisory.KEV {
		return nil, "CISA's catalog of exploited vulnerabilities is not imported: see fleet cve import --help"
	}
	if set == nil {
		return nil, fmt.Sprintf("no advisory data for %s: see fleet cve import --help", release)
	}

	data, err := l.load(ctx, store, release, set)
	if fleet.KindOf(err) == fleet.NotFound {
		return nil, fmt.Sprintf("no voter has the advisory data for %s: import it again", release)
	}
	if err != nil {
		return nil, fmt.Sprintf("cannot read the advisory data for %s: %v", release, err)
	}
	return data, set.TooOld(release, l.voter.Stamp())
}

// Answer registers the RPCs by which hosts ask which package versions fix some CVEs, and which fixes they lack.
func (l *Library) Answer(s *rpc.Server) {
	rpc.MethodMissingFixes.Handle(s, l.answerMissingFixes)
	rpc.MethodFixes.Handle(s, func(ctx context.Context, _ identity.Peer, req *rpc.FixesRequest) (*rpc.FixesResponse, error) {
		store, err := l.voter.Read(ctx)
		if err != nil {
			return nil, err
		}
		data, problem := l.Data(ctx, store, advisory.Release(req.Release))
		if data == nil {
			return &rpc.FixesResponse{Problem: problem}, nil
		}

		resp := search(ctx, data, req.Patterns)
		resp.Problem = cmp.Or(resp.Problem, problem)
		return resp, ctx.Err()
	})
}

// FleetWarnings names the data that is too old.
func (l *Library) FleetWarnings() []fleet.Warning {
	var old []string
	for release, set := range importedSets(l.voter.Store()) {
		if set.TooOld(release, l.voter.Stamp()) != "" {
			old = append(old, string(release))
		}
	}

	if old == nil {
		return nil
	}
	slices.Sort(old)
	return []fleet.Warning{warning.AdvisoriesOld.With(fleet.FewOf(old))}
}
