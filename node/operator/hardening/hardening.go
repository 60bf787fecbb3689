// Package hardening stores SCAP content, scans hosts with it, and reads the results.
package hardening

import (
	"cmp"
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
	"fleet/node/lib/bounded"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/operator/run"
	"fleet/node/operator/stores"
	"fleet/node/spec/fileset"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/policy"
	"fleet/node/spec/scap"
	"fleet/node/system/digestfile"
)

// Content is a stored file.
type Content struct {
	Name string `json:"Name"`
	scap.Content
}

// Contents lists the stored files.
func Contents(ctx context.Context, api *client.Client) ([]Content, error) {
	stored, err := definitions.AllReadable(ctx, api, fleet.HardeningContentType)
	if err != nil {
		return []Content{}, err
	}

	all := []Content{}
	for i := range stored {
		c, err := scap.ParseContent(stored[i].Bytes())
		if err != nil {
			return nil, fmt.Errorf("%s: %w", stored[i].Name, err)
		}
		all = append(all, Content{stored[i].Name, *c})
	}
	return all, nil
}

// ReadContent describes a local file.
func ReadContent(path string) (*Content, error) {
	c := &Content{Name: filepath.Base(path)}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	ids, err := scap.Profiles(f)
	closeErr := f.Close()
	if err := cmp.Or(err, closeErr, scap.CheckName(c.Name)); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}

	file, err := digestfile.Identify(path)
	c.SHA256 = file.SHA256
	c.Profiles = operator.Map(ids, scap.ShortID)
	return c, err
}

// Put stores the local file that c describes.
func (c *Content) Put(ctx context.Context, api *client.Client, path string, t stores.Transfer) (changed bool, notes []string, _ error) {
	voters, err := stores.Begin(ctx, api, fleet.HardeningContentType, t)
	if err != nil {
		return false, nil, err
	}

	// Upload a copy, because voters.Put renames the file.
	dir, err := os.MkdirTemp("", "fleet-content-")
	if err != nil {
		return false, nil, err
	}
	defer rmtree.All(dir) //nolint:errcheck // it is temporary

	b, err := bounded.ReadFile(path, scap.MaxFile)
	if err != nil {
		return false, nil, err
	}
	copyPath := filepath.Join(dir, "content")
	if err := os.WriteFile(copyPath, b, 0o600); err != nil {
		return false, nil, err
	}

	// The definition refers to the uploaded file, so voters.Put calls back for its content.
	encode := func(set fleet.FileSet, file fileset.File) []byte {
		c.FileSet = set
		c.SHA256 = file.SHA256
		return c.Encode()
	}
	done, err := voters.Put(ctx, []stores.Item{{Name: c.Name, Path: copyPath, Content: encode}})
	if err != nil {
		return false, voters.Notes, err
	}
	return done[0], voters.Notes, nil
}

// Scan is a request to scan hosts, or to remove their results.
type Scan struct {
	Content, Profile      string // Content is a stored name or a local file
	MemoryMiB, MaxAgeDays int    // 0 is the document's default
	Timeout               time.Duration
	Concurrency           string
	Remove                bool

	Notes  []string
	sha256 string
}

// Prepare checks the content and profile, and stores a local file that the fleet does not have.
// It replaces s.Content and s.Profile with the names that hosts are sent.
func (s *Scan) Prepare(ctx context.Context, api *client.Client, t stores.Transfer) error {
	all, err := Contents(ctx, api)
	if err != nil {
		return err
	}
	name := filepath.Base(s.Content)
	var stored *Content
	if i := slices.IndexFunc(all, func(c Content) bool { return c.Name == name }); i >= 0 {
		stored = &all[i]
	}

	// A bare name refers to stored content, unless a local file has that name.
	_, statErr := os.Stat(s.Content)
	local := statErr == nil || s.Content != name
	content := stored
	if local {
		content, err = ReadContent(s.Content)
		if err != nil {
			return err
		}
	} else if stored == nil {
		return fleet.Errorf(fleet.NotFound, "%.120q is neither a file nor stored content", s.Content).
			WithHint("list the stored content with: fleet hardening content ls")
	}

	s.Profile, err = scap.FindProfile(content.Profiles, s.Profile)
	if err != nil {
		return err
	}

	// Do not replace stored content as a side effect, because scheduled scans use it too.
	if stored != nil && stored.SHA256 != content.SHA256 {
		return fleet.Errorf(fleet.Conflict, "the fleet has other content with the name %s", content.Name).
			WithHint("replace it for all scans with: fleet hardening content put %s; or rename the file", s.Content)
	}

	// Upload the file if it is new, or if the fleet has its definition but has lost the file itself.
	lost, _ := stores.Lost(ctx, api, fleet.HardeningContentType) //nolint:errcheck // hosts report a lost file too
	restoresLostFile := local && lost[content.Name]
	if stored == nil || restoresLostFile {
		_, s.Notes, err = content.Put(ctx, api, s.Content, t)
	}
	s.Content, s.sha256 = content.Name, content.SHA256
	return err
}

func (s *Scan) parameters() map[string][]string {
	parameters := map[string][]string{"profile": {s.Profile}}
	if s.Content != "" {
		parameters["content"] = []string{s.Content}
	}
	if s.sha256 != "" {
		parameters["sha256"] = []string{s.sha256}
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
	options := run.Options{Comment: "hardening profile " + s.Profile, Concurrency: s.Concurrency, MaxErrors: fleet.Unlimited}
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

	results = slices.DeleteFunc(results, func(r Summary) bool { return r.command != id })
	return results, failures, nil
}

// awaitIndexed polls the summaries of hosts until they show the command's effect wherever it
// succeeded, for at most indexTime. late names the hosts that it was still waiting for.
func (s *Scan) awaitIndexed(ctx context.Context, api *client.Client, command fleet.CommandID, hosts []fleet.NodeView,
	succeeded map[fleet.NodeID]bool) (results []Summary, late []string, err error) {
	ids := operator.Map(hosts, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId })
	deadline := time.Now().Add(indexTime)
	for {
		results, err = Summaries(ctx, api, s.Profile, ids)
		if err != nil {
			return nil, nil, err
		}

		late = nil
		for _, r := range results {
			if succeeded[r.InstanceId] && !s.indexed(r, command) {
				late = append(late, r.Name)
			}
		}
		retry := len(late) > 0 && time.Now().Before(deadline)
		if !retry || !sleep.For(ctx, 200*time.Millisecond) {
			return results, late, nil
		}
	}
}

// indexed reports whether a host's summary shows the effect of the scan's command.
func (s *Scan) indexed(summary Summary, command fleet.CommandID) bool {
	if s.Remove {
		return summary.Profile == ""
	}
	return summary.command == command
}

// Summary is a host's last scan of a profile, or a host without scans.
type Summary struct {
	InstanceId fleet.NodeID `json:"InstanceId"`
	Name       string       `json:"Name"`
	Profile    string       `json:"Profile"`
	Status     string       `json:"Status"` // as in compliance
	Reason     string       `json:"Reason,omitempty"`

	Passed        int `json:"Passed"`
	Failed        int `json:"Failed"`
	Manual        int `json:"Manual"`
	NotApplicable int `json:"NotApplicable"`

	Scanned       time.Time `json:"Scanned,omitzero"`
	Content       string    `json:"Content,omitempty"`
	ContentSHA256 string    `json:"ContentSHA256,omitempty"`
	ResultFile    string    `json:"ResultFile,omitempty"`
	ResultSHA256  string    `json:"ResultSHA256,omitempty"`

	command fleet.CommandID
}

// profileCondition returns the SQL condition that selects a profile, or all if profile is empty.
func profileCondition(profile string) string {
	if profile == "" {
		return "1"
	}
	return "Profile = " + query.Literal(scap.ShortID(profile))
}

// summaryOf converts a row of the query in Summaries. It does not set Status.
func summaryOf(row patchspec.Row) Summary {
	number := func(name string) int {
		n, _ := strconv.ParseFloat(row[name], 64) //nolint:errcheck // empty is 0
		return int(n)
	}

	s := Summary{
		InstanceId:    fleet.NodeID(row["node_id"]),
		Name:          row["node"],
		Profile:       row["Profile"],
		Reason:        cmp.Or(row["Unknown"], row["Stale"]),
		Passed:        number("PassedCount"),
		Failed:        number("FailedCount"),
		Manual:        number("ManualCount"),
		NotApplicable: number("NotApplicableCount"),
		Content:       row["Content"],
		ContentSHA256: row["ContentSHA256"],
		ResultFile:    row["ResultFile"],
		ResultSHA256:  row["ResultSHA256"],
		command:       fleet.CommandID(row["ExecutionId"]),
	}
	if row["ended"] != "" {
		s.Scanned = time.Unix(int64(number("ended")), 0).UTC()
	}
	return s
}

// checkVoters returns definitions.ErrOldVoters if the voters do not support hardening scans.
func checkVoters(ctx context.Context, api *client.Client) error {
	_, err := definitions.All(ctx, api, fleet.HardeningContentType)
	return err
}

// Summaries returns the scans of some hosts, or of all.
func Summaries(ctx context.Context, api *client.Client, profile string, hosts []fleet.NodeID) ([]Summary, error) {
	if err := checkVoters(ctx, api); err != nil {
		return nil, err
	}

	all := []Summary{}
	scanned := map[fleet.NodeID]bool{}
	explained := map[fleet.NodeID]bool{} // one of the host's rows has a reason
	sql := "SELECT *, unixepoch(EndTime) AS ended FROM scap_summary WHERE " + profileCondition(profile) + " ORDER BY node_id, Profile"
	result, err := query.EachRow(ctx, api, sql, "", func(row patchspec.Row) {
		s := summaryOf(row)
		all = append(all, s)
		scanned[s.InstanceId] = true
		if s.Reason != "" {
			explained[s.InstanceId] = true
		}
	}, hosts...)
	if err != nil {
		return nil, err
	}

	// Besides the rows, the voters list the hosts whose data is missing or stale, each with a cause.
	outdated := map[fleet.NodeID]string{}
	for _, u := range result.Unknown {
		cause := query.UnknownCause(u)
		switch {
		case !scanned[u.InstanceId]: // it has no row, but must still be listed
			all = append(all, Summary{InstanceId: u.InstanceId, Name: u.Name, Reason: cause})
		case !u.Current: // it is not reporting, which affects all of its rows
			outdated[u.InstanceId] = cause
		case !explained[u.InstanceId]: // only the voters know the cause, such as replaced content
			outdated[u.InstanceId] = cause
		}
	}

	for i := range all {
		s := &all[i]
		s.Reason = cmp.Or(outdated[s.InstanceId], s.Reason)
		switch {
		case s.Failed > 0: // a failure counts even if the data is stale
			s.Status = patching.NonCompliant
		case s.Reason != "":
			s.Status = patching.Unknown
		default:
			s.Status = patching.Compliant
		}
	}
	slices.SortStableFunc(all, func(a, b Summary) int { return nodeset.Compare(a.Name, b.Name) })
	return all, nil
}

// Rules returns the rules that did not pass, or all rules. For several hosts, it counts the hosts of each result.
func Rules(ctx context.Context, api *client.Client, profile string, all bool, hosts []fleet.NodeID) (*fleet.QueryInventoryResult, error) {
	if err := checkVoters(ctx, api); err != nil {
		return nil, err
	}

	condition := profileCondition(profile)
	if !all {
		condition += " AND Result NOT IN ('pass', 'notapplicable')"
	}

	// instr gives a value's position in each list, which sorts the worst results and severities first.
	sql := `SELECT Rule, Result, Severity, count(*) AS Hosts, Profile, Title FROM scap_result WHERE ` + condition + `
GROUP BY Profile, Rule, Result ORDER BY Profile, instr('fail error unknown manual pass notapplicable', Result), instr('high medium low info unknown', Severity), Hosts DESC, Rule`
	return query.Ask(ctx, api, fleet.QueryInventoryRequest{Only: hosts, Query: sql})
}
