// Package hardening runs the host's OpenSCAP on stored content, and reports the results in the inventory.
//
// Content is a SCAP file with security rules, and a profile is a named selection of them, such as a
// CIS benchmark.
//
// A scan that fails, is interrupted or checks almost nothing keeps the profile's earlier results, so
// that known failures and an auditor's evidence remain. An earlier pass no longer counts, unless the
// scan merely used another system's content.
package hardening

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
	"fleet/node/spec/fileset"
	"fleet/node/spec/inventoryspec"
)

// DirName is the folder in the data directory. For each profile, it has PROFILE.json with a state,
// PROFILE.xml and PROFILE.arf from OpenSCAP, and PROFILE.running during a scan. Content and tailoring
// files are named by their SHA-256.
const DirName = "hardening"

const (
	stateVersion = 1
	maxProfiles  = 5 // the results of this many, each with scap.MaxRules, fit the inventory's limit

	interrupted = "the last scan was interrupted: run fleet hardening scan"
)

// state has the last results of a profile, and says whether they can be relied on.
type state struct {
	Version    int
	MaxAgeDays int
	Summary    inventoryspec.ScapSummary
	Results    []inventoryspec.ScapResult
}

// Part runs the scans of a host.
type Part struct {
	host      filestore.Host
	inventory *inventory.Inventory
	files     *filestore.Store

	turn     chan struct{} // held during a scan
	scanning atomic.Value  // string; the profile of that scan
}

// New returns the Part for h.
func New(h filestore.Host, i *inventory.Inventory, files *filestore.Store) *Part {
	p := &Part{host: h, inventory: i, files: files, turn: make(chan struct{}, 1)}
	i.Add(collector{p, inventoryspec.ScapSummaryType})
	i.Add(collector{p, inventoryspec.ScapResultType})
	return p
}

// Run does nothing: scans are commands.
func (p *Part) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Plugins returns the actions that scan.
func (p *Part) Plugins() runcmd.Plugins {
	action := runcmd.RootAction(p.runStep)
	return runcmd.Plugins{document.ActionHardeningScan: action, document.ActionHardeningScanV2: action}
}

func (p *Part) path(name string) string { return filepath.Join(p.host.File(DirName), name) }

// states returns the state of each profile, as it is to be reported.
func (p *Part) states(now time.Time) (all []state, _ error) {
	entries, err := os.ReadDir(p.path(""))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	for _, e := range entries {
		ext := filepath.Ext(e.Name())
		profile := strings.TrimSuffix(e.Name(), ext)
		isState := ext == ".json" || ext == ".running"
		listed := slices.ContainsFunc(all, func(s state) bool { return s.Summary.Profile == profile })
		if !isState || listed {
			continue
		}
		if s, ok := p.stateOf(profile, now); ok {
			all = append(all, s)
		}
	}
	return all, nil
}

// stateOf returns the state of a profile, or false while its first scan is in progress.
// If the results cannot be relied on, Summary.Unknown or Summary.Stale has the reason.
func (p *Part) stateOf(profile string, now time.Time) (s state, ok bool) {
	// The file PROFILE.running is a marker that a scan removes when it finishes. If it exists while no
	// scan runs, the scan was interrupted. A scan can start or end at any time, so p.scanning is read
	// both before and after the files.
	scanningBefore := p.scanning.Load() == profile
	saved, readErr := os.ReadFile(p.path(profile + ".json"))
	_, markerErr := os.Stat(p.path(profile + ".running"))
	scanningAfter := p.scanning.Load() == profile
	wasInterrupted := markerErr == nil && !scanningBefore && !scanningAfter

	switch {
	case errors.Is(readErr, fs.ErrNotExist) && !wasInterrupted:
		return state{}, false
	case readErr != nil:
		s = unreadableState()
	default:
		s = decodeState(saved, now)
	}

	if wasInterrupted {
		s.Version = stateVersion
		s.Summary.Unknown = interrupted
	}
	s.Summary.Profile = profile
	return s, true
}

// decodeState decodes PROFILE.json, and marks the results as stale if their date requires that.
func decodeState(saved []byte, now time.Time) state {
	var s state
	if err := json.Unmarshal(saved, &s); err != nil || s.Version != stateVersion {
		return unreadableState()
	}

	tomorrow := now.AddDate(0, 0, 1)
	expires := s.Summary.EndTime.AddDate(0, 0, s.MaxAgeDays)
	hasEndTime := s.Summary.Unknown != interrupted
	switch {
	case s.Summary.EndTime.After(tomorrow): // the results would count for longer than MaxAgeDays
		s.Summary.Stale = "the scan is dated in the future: check the clock, and run fleet hardening scan"
	case hasEndTime && now.After(expires):
		s.Summary.Stale = fmt.Sprintf("the scan is older than %d days: run fleet hardening scan", s.MaxAgeDays)
	}
	return s
}

func unreadableState() state {
	var s state
	s.Summary.Unknown = "the results are damaged or from a newer release: run fleet hardening scan"
	return s
}

func (p *Part) save(s *state) error {
	saved := *s
	saved.Summary.Stale = "" // it depends on when the state is read
	b, err := json.Marshal(saved)
	if err != nil {
		return err
	}
	return private.Replace(p.path(s.Summary.Profile+".json"), b, 0o600)
}

// prune removes the content that no profile was last scanned with.
func (p *Part) prune() error {
	// An error is returned at the end. Removing too much is safe, because a scan fetches missing content.
	all, err := p.states(time.Now())
	used := map[string]bool{}
	for _, s := range all {
		used[s.Summary.ContentSHA256] = true
		used[s.Summary.TailoringSHA256] = true
	}

	entries, _ := os.ReadDir(p.path("")) //nolint:errcheck // states has reported it
	for _, e := range entries {
		isContent := fileset.IsDigest(strings.TrimSuffix(e.Name(), ".partial"))
		if isContent && !used[e.Name()] {
			err = errors.Join(err, rmtree.All(p.path(e.Name())))
		}
	}
	return err
}

// collector implements inventory.Collector for either the summaries of scans or their results by rule.
type collector struct {
	*Part
	typ string
}

func (c collector) Type() string { return c.typ }

func (c collector) Collect(context.Context) (inventoryspec.Content, error) {
	if runtime.GOOS != "linux" {
		return inventoryspec.Content{}, inventoryspec.ErrUnsupported
	}

	all, err := c.states(time.Now()) // after an error, all is empty, and err is returned below
	var summaries []inventoryspec.ScapSummary
	var results []inventoryspec.ScapResult
	for _, s := range all {
		summaries = append(summaries, s.Summary)
		results = append(results, s.Results...)
	}

	if c.typ == inventoryspec.ScapSummaryType {
		return inventoryspec.Rows(summaries), err
	}
	return inventoryspec.Rows(results), err
}
