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
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/command/runcmd"
	"fleet/node/feature/filestore"
	"fleet/node/fleet"
	"fleet/node/lib/rmtree"
	"fleet/node/peer/rpc"
	"fleet/node/spec/inventoryspec"
	"fleet/node/spec/scap"
	"fleet/node/system/digestfile"
)

// order is the inputs of a step.
type order struct {
	content    string // the name under which the SCAP file is stored
	sha256     string // if set, the checksum that this file must have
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
		content: text("content", ""),
		profile: strings.ToLower(scap.ShortID(text("profile", ""))),
		sha256:  text("sha256", ""),
		remove:  text("operation", "") == "Remove",
	}
	o.memoryMiB, _ = strconv.Atoi(text("memoryMiB", "1024")) //nolint:errcheck // 0 is invalid
	o.maxAgeDays, _ = strconv.Atoi(text("maxAgeDays", "35")) //nolint:errcheck // likewise

	lacksContent := o.content == "" && !o.remove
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
		rmtree.All(p.path(profile+".running")),
		p.prune(),
	)
}

// scanProfile runs a scan, and stores its results or its failure as the profile's state.
func (p *Part) scanProfile(ctx context.Context, t *runcmd.Task, o order) error {
	// stateErr is returned only after the marker is written, so that a failed attempt also hides
	// the earlier results.
	earlier, stateErr := p.states(time.Now())
	i := slices.IndexFunc(earlier, func(s state) bool { return s.Summary.Profile == o.profile })
	known := i >= 0
	if !known && len(earlier) >= maxProfiles {
		return fmt.Errorf("a host keeps the results of %d profiles: remove one with fleet hardening rm", maxProfiles)
	}
	if known && earlier[i].Summary.Unknown == interrupted {
		// So far, only the old marker records the interruption, and a marker is ignored while a scan
		// runs. Save the interruption in PROFILE.json, or the results from before it would reappear.
		stateErr = p.save(&earlier[i])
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
		Content:     o.content,
		StartTime:   time.Now(),
		ExecutionId: string(t.Command),
	}
	scanErr := p.scan(ctx, o, s, t.DirPath)
	if !known && fleet.KindOf(scanErr) == fleet.NotFound { // a misspelled name must not leave a profile behind
		return errors.Join(scanErr, rmtree.All(marker), p.prune())
	}
	return p.finishScan(t, s, marker, scanErr)
}

// finishScan saves the outcome of a scan, prints its totals and removes its marker file. It fails
// if the scan failed with scanErr, or if its results cannot be relied on.
func (p *Part) finishScan(t *runcmd.Task, s *state, marker string, scanErr error) error {
	s.Summary.EndTime = time.Now()
	if scanErr != nil {
		// PROFILE.xml is not removed, because it remains valid evidence of the earlier scan.
		s.Summary.Unknown = "the scan failed: " + scanErr.Error()
	}
	if err := p.save(s); err != nil {
		return err
	}

	if s.Results != nil {
		sum := &s.Summary
		fmt.Fprintf(t.Stdout, "%s: %s passed, %s failed, %s manual, %s not applicable\n",
			sum.Profile, sum.PassedCount, sum.FailedCount, sum.ManualCount, sum.NotApplicableCount)
	}

	// The marker goes only after the results are saved, so that a crash cannot leave an earlier pass.
	cleanupErr := errors.Join(rmtree.All(marker), p.prune())
	if s.Summary.Unknown != "" {
		return errors.New(s.Summary.Unknown)
	}
	return cleanupErr
}

// scan fetches the content, runs oscap on it, and puts the results in s. dir is for temporary files.
func (p *Part) scan(ctx context.Context, o order, s *state, dir string) (err error) {
	program, err := findOscap()
	if err != nil {
		return err
	}
	s.Summary.ContentSHA256, err = p.fetch(ctx, o)
	if err != nil {
		return err
	}

	content := p.path(s.Summary.ContentSHA256)
	results := filepath.Join(dir, "results.xml")
	f, err := os.Open(content)
	if err != nil {
		return err
	}
	profiles, parseErr := scap.Profiles(f)
	closeErr := f.Close()
	removeErr := rmtree.All(results) // an existing file must not be taken for this scan's results
	if err := errors.Join(parseErr, closeErr, removeErr); err != nil {
		return err
	}

	profile, err := scap.FindProfile(profiles, o.profile)
	if err != nil {
		return err
	}

	err = runOscap(ctx, dir, o.memoryMiB, program, "xccdf", "eval", "--profile", profile, "--results", results, content)
	if err != nil {
		return err
	}
	return p.keepResults(results, o.profile, s)
}

// keepResults reads oscap's results file into s, and moves it into the data directory.
func (p *Part) keepResults(results, profile string, s *state) error {
	f, err := os.Open(results)
	if err != nil {
		return fmt.Errorf("oscap wrote no results: %w", err)
	}
	version, rules, err := scap.ParseResults(f)
	if err := errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("cannot read the results of oscap: %w", err)
	}

	file, err := digestfile.Identify(results)
	if err != nil {
		return err
	}
	if err := os.Chmod(results, 0o600); err != nil {
		return err
	}
	kept := p.path(profile + ".xml")
	if err := os.Rename(results, kept); err != nil {
		return err
	}

	s.Summary.ContentVersion = version
	s.Summary.ResultFile = kept
	s.Summary.ResultSHA256 = file.SHA256
	s.recordResults(rules)
	return nil
}

// recordResults adds the results to s. It sets Summary.Unknown if they are too incomplete to rely on.
func (s *state) recordResults(rules []scap.Result) {
	counts := map[string]int{}
	for _, r := range rules {
		counts[r.Result]++
		s.Results = append(s.Results, inventoryspec.ScapResult{
			Profile:  s.Summary.Profile,
			Rule:     r.Rule,
			Result:   r.Result,
			Severity: r.Severity,
			Title:    r.Title,
		})
	}

	skipped := counts[scap.NotApplicable]
	checked := counts[scap.Pass] + counts[scap.Fail]
	withoutError := checked + skipped + counts[scap.Manual] + counts["informational"]
	broken := len(rules) - withoutError

	sum := &s.Summary
	sum.PassedCount = inventoryspec.N(counts[scap.Pass])
	sum.FailedCount = inventoryspec.N(counts[scap.Fail])
	sum.ManualCount = inventoryspec.N(counts[scap.Manual])
	sum.NotApplicableCount = inventoryspec.N(skipped)
	sum.ErrorCount = inventoryspec.N(broken)

	// A scan that checked little or nothing must not look like a pass.
	mostlyManual := 2*counts[scap.Manual] > len(rules)
	mostlySkipped := 2*skipped > len(rules)
	switch {
	case broken > 0:
		sum.Unknown = fmt.Sprintf("%d of %d rules could not be evaluated", broken, len(rules))
	case checked == 0:
		sum.Unknown = "no rule of the profile was checked: the content may be for another operating system or release"
	case mostlyManual:
		sum.Unknown = fmt.Sprintf("%d of %d rules were not checked: oscap may lack a check engine that the content needs",
			counts[scap.Manual], len(rules))
	case mostlySkipped:
		sum.Unknown = fmt.Sprintf("%d of %d rules do not apply: the content may treat this host as a container, for example if it has no kernel package", skipped, len(rules))
	}
}

// fetch downloads the content, and returns its SHA-256. Content can run scripts as root, so only
// a file that the required number of voters list as hardening content is used.
func (p *Part) fetch(ctx context.Context, o order) (_ string, err error) {
	all, err := filestore.AskVoters(ctx, p.host, rpc.MethodStoredSets, &rpc.Empty{})
	if err != nil {
		return "", fleet.Errorf(fleet.Unavailable, "cannot ask the voters for the content: %v", err)
	}
	i := slices.IndexFunc(all.Sets, func(set rpc.StoredSet) bool {
		return set.Type == fleet.HardeningContentType && set.Name == o.content
	})
	if i < 0 {
		return "", fleet.Errorf(fleet.NotFound, "there is no stored content %.120q: see fleet hardening content ls", o.content)
	}

	sha256, err := p.download(ctx, o, all.Sets[i])
	if fleet.KindOf(err) == fleet.NotFound {
		// Drop the kind NotFound, which scanProfile would take for a misspelled name.
		return "", fmt.Errorf("no voter has the file %s: store it again with fleet hardening content put", o.content)
	}
	return sha256, err
}

// download copies the only file of a set to this host, unless it is cached, and returns its SHA-256.
func (p *Part) download(ctx context.Context, o order, set rpc.StoredSet) (string, error) {
	from := p.files.From(set.Stores, set.Former)
	file, err := from.Single(ctx, set.Manifest.String())
	if err != nil {
		return "", err
	}
	if o.sha256 != "" && o.sha256 != file.SHA256 {
		return "", fmt.Errorf("%s has the SHA-256 %s, not %s", o.content, file.SHA256, o.sha256)
	}

	cached, _ := digestfile.Identify(p.path(file.SHA256)) //nolint:errcheck // then it is not cached
	if cached == file {
		return file.SHA256, nil
	}
	return file.SHA256, from.Download(ctx, file, p.path(file.SHA256))
}
