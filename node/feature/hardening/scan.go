package hardening

// A scan runs oscap with one profile, such as a CIS benchmark, from a SCAP file that is called the
// content. The outcome is saved in PROFILE.json, from which the inventory reports it.
//
// An earlier pass must not outlive a later attempt that failed or crashed. So a scan first creates
// the marker file PROFILE.running, and removes it only after it has saved its outcome. A marker that
// is left behind makes the profile count as interrupted, whatever PROFILE.json contains.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/scap"
	"fleet/node/system/digestfile"
)

// order is the inputs of a step.
type order struct {
	content, tailoring storedFile // tailoring has no name if there is none

	profile    string
	memoryMiB  int  // the limit for oscap
	maxAgeDays int  // how long the results count
	remove     bool // delete the profile's results instead of scanning
}

func parseOrder(inputs map[string]any) (o order, _ error) {
	text := func(name, fallback string) string {
		if inputs[name] == nil {
			return fallback
		}
		value := strings.TrimSpace(fmt.Sprint(inputs[name]))
		return cmp.Or(value, fallback)
	}

	o = order{
		content:   storedFile{name: text("content", ""), sha256: text("sha256", "")},
		tailoring: storedFile{name: text("tailoring", ""), sha256: text("tailoringSHA256", "")},
		profile:   strings.ToLower(scap.ShortID(text("profile", ""))),
		remove:    text("operation", "") == "Remove",
	}
	o.memoryMiB, _ = strconv.Atoi(text("memoryMiB", "1024")) //nolint:errcheck // 0 is invalid
	o.maxAgeDays, _ = strconv.Atoi(text("maxAgeDays", "35")) //nolint:errcheck // likewise

	lacksContent := o.content.name == "" && !o.remove
	if o.memoryMiB < 1 || o.maxAgeDays < 1 || lacksContent {
		return o, errors.New("content is required, and memoryMiB and maxAgeDays must be positive numbers")
	}
	return o, scap.CheckName(o.profile)
}

func (p *Part) runStep(ctx context.Context, t *runcmd.Task) error {
	o, err := parseOrder(t.Step.Inputs)
	if err != nil {
		return err
	}

	// Only one step runs at a time. Unlike a mutex, the channel lets a waiting step be canceled.
	select {
	case p.turn <- struct{}{}:
		defer func() { <-p.turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	defer p.inventory.Refresh(inventoryspec.ScapSummaryType, inventoryspec.ScapResultType)

	if o.remove {
		return p.removeProfile(o.profile)
	}
	return p.scanProfile(ctx, t, o)
}

func (p *Part) removeProfile(profile string) error {
	return errors.Join(
		rmtree.All(p.path(profile+".json")),
		rmtree.All(p.path(profile+".xml")),
		rmtree.All(p.path(profile+".arf")),
		rmtree.All(p.path(profile+".running")),
		p.prune(),
	)
}

// scanProfile runs a scan, and stores its results or its failure as the profile's state.
func (p *Part) scanProfile(ctx context.Context, t *runcmd.Task, o order) error {
	// stateErr is returned only after the marker is written, so that an earlier pass does not
	// outlive a failed attempt.
	all, stateErr := p.states(time.Now())
	var earlier *state
	if i := slices.IndexFunc(all, func(s state) bool { return s.Summary.Profile == o.profile }); i >= 0 {
		earlier = &all[i]
	}
	known := earlier != nil
	if !known && len(all) >= maxProfiles {
		return fmt.Errorf("a host keeps the results of %d profiles: remove one with fleet hardening rm", maxProfiles)
	}
	if known && earlier.Summary.Unknown == interrupted {
		// So far, only the old marker records the interruption, and a marker is ignored while a scan
		// runs. Save the interruption in PROFILE.json, or a pass from before it would count again.
		stateErr = p.save(earlier)
	}

	p.scanning.Store(o.profile)
	defer p.scanning.Store("")
	marker := p.path(o.profile + ".running")
	dirErr := os.MkdirAll(p.path(""), 0o700)
	markerErr := os.WriteFile(marker, nil, 0o600)
	if err := errors.Join(stateErr, dirErr, markerErr); err != nil {
		return err
	}

	s := &state{Version: stateVersion, MaxAgeDays: o.maxAgeDays}
	s.Summary = inventoryspec.ScapSummary{
		Profile:     o.profile,
		Content:     o.content.name,
		Tailoring:   o.tailoring.name,
		StartTime:   time.Now(),
		ExecutionId: string(t.Command),
	}
	scanErr := p.scan(ctx, o, s, t.DirPath)
	if !known && fleet.KindOf(scanErr) == fleet.NotFound { // a misspelled name must not leave a profile behind
		return errors.Join(scanErr, rmtree.All(marker), p.prune())
	}
	return p.finishScan(t, s, earlier, marker, scanErr)
}

// finishScan saves the outcome of a scan, prints its totals and removes its marker file. It fails
// if the scan failed with scanErr, or if its results cannot be relied on. earlier may be nil.
func (p *Part) finishScan(t *runcmd.Task, s, earlier *state, marker string, scanErr error) error {
	s.Summary.EndTime = time.Now()
	if scanErr == nil {
		sum := &s.Summary
		fmt.Fprintf(t.Stdout, "%s: %s passed, %s failed, %s manual, %s not applicable\n",
			sum.Profile, sum.PassedCount, sum.FailedCount, sum.ManualCount, sum.NotApplicableCount)
	}

	keepsEarlier := earlier != nil && earlier.outlives(s, scanErr)
	if scanErr == nil && !keepsEarlier {
		scanErr = p.keepFiles(t.DirPath, s)
	}
	if scanErr != nil {
		s.Summary.Unknown = "the scan failed: " + scanErr.Error()
	}

	problem := s.Summary.Unknown
	if keepsEarlier {
		s = earlier.after(s, scanErr)
		problem += "; the earlier results are kept"
	}
	if err := p.save(s); err != nil {
		return err
	}

	// The marker goes only after the results are saved, so that a crash cannot leave an earlier pass.
	cleanupErr := errors.Join(rmtree.All(marker), p.prune())
	if problem != "" {
		return errors.New(problem)
	}
	return cleanupErr
}

// The files that oscap writes into the directory of the command.
const resultsFile, arfFile = "results.xml", "results.arf"

// scan fetches the content, runs oscap on it, and puts the results in s. dir is for temporary files.
func (p *Part) scan(ctx context.Context, o order, s *state, dir string) error {
	program, err := findOscap()
	if err != nil {
		return err
	}
	s.Summary.ContentSHA256, s.Summary.TailoringSHA256, err = p.fetchFiles(ctx, o)
	if err != nil {
		return err
	}
	profile, err := p.findProfile(o.profile, &s.Summary)
	if err != nil {
		return err
	}

	results, arf := filepath.Join(dir, resultsFile), filepath.Join(dir, arfFile)
	if err := errors.Join(rmtree.All(results), rmtree.All(arf)); err != nil { // they must not be taken for this scan's
		return err
	}

	args := []string{program, "xccdf", "eval", "--profile", profile, "--results", results, "--results-arf", arf}
	if s.Summary.TailoringSHA256 != "" {
		args = append(args, "--tailoring-file", p.path(s.Summary.TailoringSHA256))
	}
	if err := runOscap(ctx, dir, o.memoryMiB, append(args, p.path(s.Summary.ContentSHA256))...); err != nil {
		return err
	}
	return s.readResults(results, arf)
}

// findProfile returns the full ID of a profile in the files that sum names, and adds any tailoring to sum.
func (p *Part) findProfile(name string, sum *inventoryspec.ScapSummary) (string, error) {
	contentSHA256, tailoringSHA256 := sum.ContentSHA256, sum.TailoringSHA256
	profiles, err := parseFile(p.path(contentSHA256), scap.Profiles)
	if err != nil {
		return "", err
	}
	if tailoringSHA256 == "" {
		return scap.FindProfile(profiles, name)
	}

	tailoring, err := parseFile(p.path(tailoringSHA256), scap.ParseTailoring)
	if err != nil {
		return "", err
	}
	id, err := scap.FindTailoredProfile(tailoring.Profiles, name)
	if err != nil {
		return "", err
	}
	sum.TailoringChanges = tailoring.Describe(id)
	return parseFile(p.path(contentSHA256), func(content io.Reader) (string, error) { return id, tailoring.CheckAgainst(content, id) })
}

func parseFile[T any](path string, parse func(io.Reader) (T, error)) (value T, _ error) {
	f, err := os.Open(path)
	if err != nil {
		return value, err
	}
	defer f.Close() //nolint:errcheck // read only
	return parse(f)
}

// keepFiles moves oscap's files from dir into the data directory, and names them in s.
func (p *Part) keepFiles(dir string, s *state) (err error) {
	sum := &s.Summary
	sum.ResultFile = p.path(sum.Profile + ".xml")
	if sum.ResultSHA256, err = moveFile(filepath.Join(dir, resultsFile), sum.ResultFile); err != nil {
		return err
	}
	sum.ARFFile = p.path(sum.Profile + ".arf")
	sum.ARFSHA256, err = moveFile(filepath.Join(dir, arfFile), sum.ARFFile)
	return err
}

// moveFile makes a file private, renames it, and returns its SHA-256.
func moveFile(from, to string) (string, error) {
	file, err := digestfile.Identify(from)
	if err != nil {
		return "", err
	}
	if err := os.Chmod(from, 0o600); err != nil {
		return "", err
	}
	return file.SHA256, os.Rename(from, to)
}
