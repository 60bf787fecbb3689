package hardening

// A hardening scan checks hosts against one profile of an SCAP file, which is called its content. The
// scan is a command. Hosts send their results to the inventory, so after the command has ended, the
// client waits until the voters have indexed them.

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/run"
	"fleet/node/operator/stores"
	"fleet/node/spec/policy"
	"fleet/node/spec/scap"
	"fleet/node/system/digestfile"
)

// Scan is a request to scan hosts, or to remove their results.
type Scan struct {
	Content, Tailoring    string // each is a stored name or a local file; Tailoring is optional
	Profile               string
	MemoryMiB, MaxAgeDays int // 0 is the document's default
	Timeout               time.Duration
	Concurrency           string
	Remove                bool

	// Prepare sets these.
	Notes                   []string // warnings from storing a local file
	sha256, tailoringSHA256 string
}

// ForGroup returns the scan that a group requires, with the limits of s. It needs no Prepare.
func (s *Scan) ForGroup(g *Group) *Scan {
	scan := *s
	scan.Content, scan.Tailoring, scan.Profile = g.Content, g.Tailoring, g.Profile
	return &scan
}

// Prepare checks the files and the profile, and stores the local files that the fleet does not have.
// It replaces s.Content, s.Tailoring and s.Profile with the names that hosts are sent. With a tailoring
// file that has one profile, s.Profile may be empty.
func (s *Scan) Prepare(ctx context.Context, api *client.Client, t stores.Transfer) error {
	const isTailoring = true
	content, err := findInput(ctx, api, s.Content, !isTailoring)
	if err != nil {
		return err
	}
	inputs := []*input{content}

	if s.Tailoring == "" {
		s.Profile, err = scap.FindProfile(content.Profiles, s.Profile)
	} else {
		var tailoring *input
		if tailoring, err = findInput(ctx, api, s.Tailoring, isTailoring); err != nil {
			return err
		}
		inputs = append(inputs, tailoring)
		s.Tailoring, s.tailoringSHA256 = tailoring.Name, tailoring.SHA256
		s.Profile, err = scap.FindTailoredProfile(tailoring.Profiles, s.Profile)
	}
	if err != nil {
		return err
	}
	s.Content, s.sha256 = content.Name, content.SHA256

	for _, file := range inputs {
		notes, err := file.store(ctx, api, t)
		s.Notes = append(s.Notes, notes...)
		if err != nil {
			return err
		}
	}
	return nil
}

// LocalDifferences warns about files in the current directory that differ from the stored ones of the
// same name, which the scan uses. The user has probably edited them.
func (s *Scan) LocalDifferences(ctx context.Context, api *client.Client) (warnings []string) {
	for _, name := range []string{s.Content, s.Tailoring} {
		local, err := digestfile.Identify(name)
		if err != nil {
			continue // there is usually no such file
		}
		if stored, err := findContent(ctx, api, name); err == nil && stored != nil && stored.SHA256 != local.SHA256 {
			warnings = append(warnings, fmt.Sprintf("the scan uses the stored %[1]s, which differs from the local file; "+
				"replace it with: fleet hardening content put %[1]s", name))
		}
	}
	return warnings
}

// input is a file that a scan needs.
type input struct {
	*Content
	path     string // empty unless it is a local file
	isStored bool
}

// findInput looks up a path or the name of a stored file. A local file takes precedence.
func findInput(ctx context.Context, api *client.Client, pathOrName string, isTailoring bool) (*input, error) {
	name := filepath.Base(pathOrName)
	stored, err := findContent(ctx, api, name)
	if err != nil {
		return nil, err
	}

	_, statErr := os.Stat(pathOrName)
	hasDirectory := pathOrName != name
	if local := statErr == nil || hasDirectory; !local {
		if stored == nil {
			return nil, fleet.Errorf(fleet.NotFound, "%.120q is neither a file nor stored content", pathOrName).
				WithHint("list the stored content with: fleet hardening content ls")
		}
		return &input{Content: stored, isStored: true}, nil
	}

	content, err := readFile(pathOrName, isTailoring)
	if err != nil {
		return nil, err
	}

	// Do not replace a stored file as a side effect, because scheduled scans use it too.
	if stored != nil && stored.SHA256 != content.SHA256 {
		return nil, fleet.Errorf(fleet.Conflict, "the fleet has other content with the name %s", name).
			WithHint("replace it for all scans with: fleet hardening content put %s; or rename the file", pathOrName)
	}
	return &input{Content: content, path: pathOrName, isStored: stored != nil}, nil
}

// store uploads a local file if it is new, or if the fleet has its definition but has lost the file itself.
func (f *input) store(ctx context.Context, api *client.Client, t stores.Transfer) (notes []string, err error) {
	if f.path == "" {
		return nil, nil
	}
	lost, _ := stores.Lost(ctx, api, fleet.HardeningContentType) //nolint:errcheck // hosts report a lost file too
	if !f.isStored || lost[f.Name] {
		_, notes, err = f.Put(ctx, api, f.path, t)
	}
	return notes, err
}

func (s *Scan) parameters() map[string][]string {
	parameters := map[string][]string{"profile": {s.Profile}}
	files := map[string]string{"content": s.Content, "sha256": s.sha256, "tailoring": s.Tailoring, "tailoringSHA256": s.tailoringSHA256}
	for name, value := range files {
		if value != "" {
			parameters[name] = []string{value}
		}
	}
	if s.Remove {
		parameters["operation"] = []string{"Remove"}
	}

	limits := map[string]int{
		"memoryMiB":        s.MemoryMiB,
		"maxAgeDays":       s.MaxAgeDays,
		"executionTimeout": int(s.Timeout.Seconds()),
	}
	for name, limit := range limits {
		if limit != 0 {
			parameters[name] = []string{strconv.Itoa(limit)}
		}
	}
	return parameters
}

// Permission is what Run needs on each host.
func (s *Scan) Permission() (policy.Request, error) {
	command, err := run.BuiltIn(document.HardeningScan, s.parameters(), run.Options{})
	if err != nil {
		return policy.Request{}, err
	}
	return command.Permission(), nil
}

// indexTime is how long Run waits for the results to reach the inventory.
const indexTime = 30 * time.Second

// Run returns the results of the profile, and describes the hosts on which the command failed.
func (s *Scan) Run(ctx context.Context, api *client.Client, hosts []fleet.NodeView) (results []Summary, failures []string, _ error) {
	able, failures, err := run.Able(ctx, api, hosts, "hardening scans")
	if err != nil {
		return []Summary{}, failures, err
	}
	if len(able) == 0 {
		return []Summary{}, failures, nil
	}

	succeeded := map[fleet.NodeID]bool{}
	recordSuccess := func(_ fleet.CommandID, i *fleet.InvocationEvent) error {
		succeeded[i.InstanceId] = true
		return nil
	}
	options := run.Options{
		Comment: "hardening profile " + s.Profile, Concurrency: s.Concurrency, MaxErrors: fleet.Unlimited, OnOffline: fleet.AbandonOffline,
	}
	id, failed, err := run.Each(ctx, api, able, document.HardeningScan, s.parameters(), options, recordSuccess)
	failures = append(failures, failed...)
	if err != nil {
		return nil, failures, err
	}

	// A host whose scan failed usually reports the reason to the inventory within a second. It may
	// report none, so polling could not tell when to stop.
	if len(failed) > 0 {
		sleep.For(ctx, time.Second)
	}
	results, late, err := s.awaitIndexed(ctx, api, id, able, succeeded)
	if err != nil {
		return nil, failures, err
	}
	if len(late) > 0 {
		failures = append(failures, fleet.FewOf(late)+": the result has not reached the inventory yet")
	}

	// A host on which the command failed can still have the result of an earlier scan.
	results = slices.DeleteFunc(results, func(r Summary) bool { return r.command != id })
	return results, failures, nil
}

// awaitIndexed polls the summaries of hosts until they show the command's effect wherever it
// succeeded, for at most indexTime. late names the hosts that it was still waiting for.
func (s *Scan) awaitIndexed(ctx context.Context, api *client.Client, command fleet.CommandID, hosts []fleet.NodeView,
	succeeded map[fleet.NodeID]bool) (results []Summary, late []string, err error) {
	const pollInterval = 200 * time.Millisecond
	ids := operator.Map(hosts, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId })
	deadline := time.Now().Add(indexTime)
	for {
		a, err := Assess(ctx, api, Selection{Profile: s.Profile, Hosts: ids})
		if err != nil {
			return nil, nil, err
		}

		results, late = a.Scans, nil
		for _, r := range results {
			if succeeded[r.InstanceId] && !s.isIndexed(r, command) {
				late = append(late, r.Name)
			}
		}
		retry := len(late) > 0 && time.Now().Before(deadline)
		if !retry || !sleep.For(ctx, pollInterval) {
			return results, late, nil
		}
	}
}

// isIndexed reports whether a host's summary shows the effect of the scan's command.
func (s *Scan) isIndexed(summary Summary, command fleet.CommandID) bool {
	if s.Remove {
		return !summary.isScan
	}
	return summary.command == command
}
