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
	"fleet/node/feature/filestore"
	"fleet/node/feature/patch"
	"fleet/node/feature/pkgshare"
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
	"fleet/node/spec/nodeset"
	"fleet/node/spec/policy"
	"fleet/node/spec/scap"
)

// Content is a stored file.
type Content struct {
	Name string `json:"Name"`
	scap.Content
}

// Contents lists the stored files.
func Contents(ctx context.Context, api *client.Client) ([]Content, error) {
	stored, err := definitions.AllReadable(ctx, api, fleet.HardeningContentType)
	all := []Content{}
	for i := range stored {
		c, err := scap.ParseContent(stored[i].Bytes())
		if err != nil {
			return nil, fmt.Errorf("%s: %w", stored[i].Name, err)
		}
		all = append(all, Content{stored[i].Name, *c})
	}
	return all, err
}

// ReadContent describes a local file.
func ReadContent(path string) (*Content, error) {
	c := &Content{Name: filepath.Base(path)}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	ids, err := scap.Profiles(f)
	if err := cmp.Or(err, f.Close(), scap.CheckName(c.Name)); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	file, err := pkgshare.Identify(path)
	c.SHA256, c.Profiles = file.SHA256, operator.Map(ids, scap.ShortID)
	return c, err
}

// Put stores the local file that c describes.
func (c *Content) Put(ctx context.Context, api *client.Client, path string, t stores.Transfer) (changed bool, notes []string, _ error) {
	voters, err := stores.Begin(ctx, api, fleet.HardeningContentType, t)
	if err != nil {
		return false, nil, err
	}
	dir, err := os.MkdirTemp("", "fleet-content-")
	if err != nil {
		return false, nil, err
	}
	defer rmtree.All(dir) //nolint:errcheck // it is temporary
	item := stores.Item{Name: c.Name, Path: filepath.Join(dir, "content"), Content: func(set fleet.FileSet, file filestore.File) []byte {
		c.FileSet, c.SHA256 = set, file.SHA256
		return c.Encode()
	}}
	b, err := bounded.ReadFile(path, scap.MaxFile)
	if err := cmp.Or(err, os.WriteFile(item.Path, b, 0o600)); err != nil {
		return false, nil, err
	}
	done, err := voters.Put(ctx, []stores.Item{item})
	return err == nil && done[0], voters.Notes, err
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
func (s *Scan) Prepare(ctx context.Context, api *client.Client, t stores.Transfer) error {
	all, err := Contents(ctx, api)
	if err != nil {
		return err
	}
	var c *Content
	i := slices.IndexFunc(all, func(c Content) bool { return c.Name == filepath.Base(s.Content) })
	if _, absent := os.Stat(s.Content); absent == nil || s.Content != filepath.Base(s.Content) {
		c, err = ReadContent(s.Content)
	} else if i >= 0 {
		c = &all[i]
	} else {
		err = fleet.Errorf(fleet.NotFound, "%.120q is neither a file nor stored content", s.Content).WithHint("list the stored content with: fleet hardening content ls")
	}
	if err != nil {
		return err
	}
	if s.Profile, err = scap.FindProfile(c.Profiles, s.Profile); err != nil {
		return err
	}
	if i >= 0 && all[i].SHA256 != c.SHA256 { // scheduled scans use the stored one
		return fleet.Errorf(fleet.Conflict, "the fleet has other content with the name %s", c.Name).
			WithHint("replace it for all scans with: fleet hardening content put %s; or rename the file", s.Content)
	} else if lost, _ := stores.Lost(ctx, api, fleet.HardeningContentType); i < 0 || lost[c.Name] && c != &all[i] { //nolint:errcheck // hosts report a lost file too
		_, s.Notes, err = c.Put(ctx, api, s.Content, t)
	}
	s.Content, s.sha256 = c.Name, c.SHA256
	return err
}

func (s *Scan) parameters() map[string][]string {
	parameters := map[string][]string{"profile": {s.Profile}}
	for name, value := range map[string]string{
		"content": s.Content, "sha256": s.sha256, "operation": map[bool]string{true: "Remove"}[s.Remove],
		"memoryMiB": strconv.Itoa(s.MemoryMiB), "maxAgeDays": strconv.Itoa(s.MaxAgeDays), "executionTimeout": strconv.Itoa(int(s.Timeout.Seconds())),
	} {
		if value != "" && (value != "0" || name == "content") {
			parameters[name] = []string{value}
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
	if err != nil || len(able) == 0 {
		return []Summary{}, failures, err
	}
	succeeded := map[fleet.NodeID]bool{}
	options := run.Options{Comment: "hardening profile " + s.Profile, Concurrency: s.Concurrency, MaxErrors: fleet.Unlimited}
	id, failed, err := run.Each(ctx, api, able, document.HardeningScan, s.parameters(), options, func(_ fleet.CommandID, i *fleet.InvocationEvent) error {
		succeeded[i.InstanceId] = true
		return nil
	})
	if failures = append(failures, failed...); err != nil {
		return nil, failures, err
	}
	if len(failed) > 0 { // their reasons usually arrive within this time, but a host may have none
		sleep.For(ctx, time.Second)
	}
	for deadline := time.Now().Add(indexTime); ; {
		results, err := Summaries(ctx, api, s.Profile, operator.Map(able, func(n fleet.NodeView) fleet.NodeID { return n.InstanceId }))
		var late []string
		for _, r := range results {
			if succeeded[r.InstanceId] && (s.Remove && r.Profile != "" || !s.Remove && r.command != id) {
				late = append(late, r.Name)
			}
		}
		if err == nil && len(late) > 0 && time.Now().Before(deadline) && sleep.For(ctx, 200*time.Millisecond) {
			continue
		} else if len(late) > 0 {
			failures = append(failures, fleet.FewOf(late)+": the result has not reached the inventory yet")
		}
		return slices.DeleteFunc(results, func(r Summary) bool { return r.command != id }), failures, err
	}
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

// where returns the condition for a profile, which is empty for all.
func where(profile string) string {
	if profile == "" {
		return "1"
	}
	return "Profile = " + query.Literal(scap.ShortID(profile))
}

// Summaries returns the scans of some hosts, or of all.
func Summaries(ctx context.Context, api *client.Client, profile string, hosts []fleet.NodeID) ([]Summary, error) {
	if _, err := definitions.All(ctx, api, fleet.HardeningContentType); err != nil {
		return nil, err
	}
	all, scanned := []Summary{}, map[fleet.NodeID]bool{}
	last, err := query.EachRow(ctx, api, "SELECT *, unixepoch(EndTime) AS ended FROM scap_summary WHERE "+where(profile)+" ORDER BY node_id, Profile", "", func(row patch.Row) {
		number := func(name string) int { n, _ := strconv.ParseFloat(row[name], 64); return int(n) } //nolint:errcheck // empty is 0
		s := Summary{
			InstanceId: fleet.NodeID(row["node_id"]), Name: row["node"], Profile: row["Profile"], Reason: cmp.Or(row["Unknown"], row["Stale"]),
			Passed: number("PassedCount"), Failed: number("FailedCount"), Manual: number("ManualCount"), NotApplicable: number("NotApplicableCount"),
			Content: row["Content"], ContentSHA256: row["ContentSHA256"], ResultFile: row["ResultFile"], ResultSHA256: row["ResultSHA256"], command: fleet.CommandID(row["ExecutionId"]),
		}
		if row["ended"] != "" {
			s.Scanned = time.Unix(int64(number("ended")), 0).UTC()
		}
		all, scanned[s.InstanceId] = append(all, s), true
	}, hosts...)
	if err != nil {
		return nil, err
	}
	outdated := map[fleet.NodeID]string{}
	for _, u := range last.Unknown {
		if !scanned[u.InstanceId] {
			all = append(all, Summary{InstanceId: u.InstanceId, Name: u.Name, Reason: query.UnknownCause(u)})
		} else if !u.Current { // otherwise the cause is in one of its rows
			outdated[u.InstanceId] = query.UnknownCause(u)
		}
	}
	for i := range all {
		s := &all[i]
		if s.Reason, s.Status = cmp.Or(outdated[s.InstanceId], s.Reason), patching.Compliant; s.Failed > 0 {
			s.Status = patching.NonCompliant
		} else if s.Reason != "" {
			s.Status = patching.Unknown
		}
	}
	slices.SortStableFunc(all, func(a, b Summary) int { return nodeset.Compare(a.Name, b.Name) })
	return all, nil
}

// Rules returns the rules that did not pass, or all rules. For several hosts, it counts the hosts of each result.
func Rules(ctx context.Context, api *client.Client, profile string, all bool, hosts []fleet.NodeID) (*fleet.QueryInventoryResult, error) {
	if _, err := definitions.All(ctx, api, fleet.HardeningContentType); err != nil {
		return nil, err
	}
	condition := where(profile)
	if !all {
		condition += " AND Result NOT IN ('pass', 'notapplicable')"
	}
	return query.Ask(ctx, api, fleet.QueryInventoryRequest{Only: hosts, Query: `SELECT Rule, Result, Severity, count(*) AS Hosts, Profile, Title FROM scap_result WHERE ` + condition + `
GROUP BY Profile, Rule, Result ORDER BY Profile, instr('fail error unknown manual pass notapplicable', Result), instr('high medium low info unknown', Severity), Hosts DESC, Rule`})
}
