// Package hardening runs the host's OpenSCAP on stored content, and reports the results in the inventory.
//
// A profile's results are replaced by every attempt to scan it. A scan that fails or is
// interrupted therefore makes the host unknown, and never leaves an earlier pass in place.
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
)

// DirName is the folder in the data directory. For each profile, it has PROFILE.json with a state,
// PROFILE.xml from OpenSCAP, and PROFILE.running during a scan. Content is named by its SHA-256.
const DirName = "hardening"

const (
	stateVersion = 1
	maxProfiles  = 5 // with scap.MaxRules, they fit the inventory's limit

	interrupted = "the last scan was interrupted: run fleet hardening scan"
)

// state is the last attempt to scan a profile.
type state struct {
	Version    int
	MaxAgeDays int
	Summary    inventory.ScapSummary
	Results    []inventory.ScapResult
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
	i.Add(collector{p, inventory.ScapSummaryType})
	i.Add(collector{p, inventory.ScapResultType})
	return p
}

// Run does nothing: scans are commands.
func (p *Part) Run(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// Plugins returns the action that scans.
func (p *Part) Plugins() runcmd.Plugins {
	return runcmd.Plugins{document.ActionHardeningScan: runcmd.RootAction(p.step)}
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
		if ext != ".json" && ext != ".running" || slices.ContainsFunc(all, func(s state) bool { return s.Summary.Profile == profile }) {
			continue
		}
		scanning := p.scanning.Load() == profile // read first, because a scan that ends removes its marker first
		var s state
		b, err := os.ReadFile(p.path(profile + ".json"))
		if _, finished := os.Stat(p.path(profile + ".running")); finished == nil && !scanning && p.scanning.Load() != profile {
			s.Version, s.Summary.Unknown = stateVersion, interrupted
		} else if errors.Is(err, fs.ErrNotExist) {
			continue // the first scan is in progress
		} else if err != nil || json.Unmarshal(b, &s) != nil || s.Version != stateVersion {
			s = state{Summary: inventory.ScapSummary{Unknown: "the results are damaged or from a newer release: run fleet hardening scan"}}
		} else if s.Summary.EndTime.After(now.AddDate(0, 0, 1)) { // it would not expire in time
			s.Summary.Stale = "the scan is dated in the future: check the clock, and run fleet hardening scan"
		} else if s.Summary.Unknown != interrupted && now.After(s.Summary.EndTime.AddDate(0, 0, s.MaxAgeDays)) {
			s.Summary.Stale = fmt.Sprintf("the scan is older than %d days: run fleet hardening scan", s.MaxAgeDays)
		}
		s.Summary.Profile = profile
		all = append(all, s)
	}
	return all, nil
}

func (p *Part) save(s *state) error {
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return private.Replace(p.path(s.Summary.Profile+".json"), b, 0o600)
}

// prune removes the content that no profile was last scanned with.
func (p *Part) prune() error {
	all, err := p.states(time.Now())
	used := map[string]bool{}
	for _, s := range all {
		used[s.Summary.ContentSHA256] = true
	}
	entries, _ := os.ReadDir(p.path("")) //nolint:errcheck // states has reported it
	for _, e := range entries {
		if filestore.IsDigest(strings.TrimSuffix(e.Name(), ".partial")) && !used[e.Name()] {
			err = errors.Join(err, rmtree.All(p.path(e.Name())))
		}
	}
	return err
}

// collector implements inventory.Collector for both types.
type collector struct {
	*Part
	typ string
}

func (c collector) Type() string { return c.typ }

func (c collector) Collect(context.Context) (inventory.Content, error) {
	if runtime.GOOS != "linux" {
		return inventory.Content{}, inventory.ErrUnsupported
	}
	all, err := c.states(time.Now())
	var summaries []inventory.ScapSummary
	var results []inventory.ScapResult
	for _, s := range all {
		summaries, results = append(summaries, s.Summary), append(results, s.Results...)
	}
	if c.typ == inventory.ScapSummaryType {
		return inventory.Rows(summaries), err
	}
	return inventory.Rows(results), err
}
