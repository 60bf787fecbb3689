package hardening

// This file decides whether hosts pass their profiles. The inventory table scap_summary has a row for
// each host and profile, and scap_result has one for each rule. Those are OpenSCAP's own results. The
// policy then adds the scans that a host lacks, and accepts some failures.

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/scap"
)

// Summary is a host's last scan of a profile, or stands for a scan that the host lacks.
type Summary struct {
	InstanceId fleet.NodeID `json:"InstanceId"`
	Name       string       `json:"Name"`
	Profile    string       `json:"Profile"`
	Status     string       `json:"Status"`           // as in compliance
	Reason     string       `json:"Reason,omitempty"` // why the scan cannot show compliance

	Passed        int `json:"Passed"`
	Failed        int `json:"Failed"`
	Manual        int `json:"Manual"`
	NotApplicable int `json:"NotApplicable"`

	Scanned       time.Time `json:"Scanned,omitzero"`
	Content       string    `json:"Content,omitempty"`
	ContentSHA256 string    `json:"ContentSHA256,omitempty"`
	ResultFile    string    `json:"ResultFile,omitempty"`
	ResultSHA256  string    `json:"ResultSHA256,omitempty"`

	Accepted         int    `json:"Accepted"`        // those of Failed that have an exception
	Group            string `json:"Group,omitempty"` // the group that requires the scan
	Tailoring        string `json:"Tailoring,omitempty"`
	TailoringSHA256  string `json:"TailoringSHA256,omitempty"`
	TailoringChanges string `json:"TailoringChanges,omitempty"`
	ARFFile          string `json:"ARFFile,omitempty"`
	ARFSHA256        string `json:"ARFSHA256,omitempty"`
	LaterFailure     string `json:"LaterFailure,omitempty"` // why a later scan left these results in place

	command fleet.CommandID
	isScan  bool // the host has reported it
}

// Remark returns Reason, or else tells of a later scan that failed.
func (s *Summary) Remark() string {
	if s.Reason == "" && s.LaterFailure != "" {
		return "a later scan failed " + s.LaterFailure
	}
	return s.Reason
}

// Selection limits what is read. The zero value selects the current results of all hosts.
type Selection struct {
	Profile string
	Hosts   []fleet.NodeID
	Day     string // a past day
}

// Assessment is the state of the selected hosts.
type Assessment struct {
	Scans []Summary

	// Ungrouped names the hosts that need no scan: they have none, and belong to no group.
	Ungrouped []string

	// EmptyGroups names the groups whose labels match no host, which is usually a mistake. It is set only
	// if all hosts were read.
	EmptyGroups []string

	Policy *Policy
	hosts  map[fleet.NodeID]host // empty if Policy is
}

// host has what groups and exceptions select by.
type host struct {
	name   string
	labels map[string]string
}

// profileCondition returns the SQL condition that selects a profile, or all if profile is empty.
func profileCondition(profile string) string {
	if profile == "" {
		return "1" // true in SQLite
	}
	return "Profile = " + query.Literal(scap.ShortID(profile))
}

// summaryOf converts a row of the query in Assess. It does not apply the policy.
func summaryOf(row patchspec.Row) Summary {
	number := func(name string) int {
		n, _ := strconv.ParseFloat(row[name], 64) //nolint:errcheck // empty is 0
		return int(n)
	}

	s := Summary{
		InstanceId:       fleet.NodeID(row["node_id"]),
		Name:             row["node"],
		Profile:          row["Profile"],
		Reason:           cmp.Or(row["Unknown"], row["Stale"]),
		Passed:           number("PassedCount"),
		Failed:           number("FailedCount"),
		Manual:           number("ManualCount"),
		NotApplicable:    number("NotApplicableCount"),
		Content:          row["Content"],
		ContentSHA256:    row["ContentSHA256"],
		ResultFile:       row["ResultFile"],
		ResultSHA256:     row["ResultSHA256"],
		Tailoring:        row["Tailoring"],
		TailoringSHA256:  row["TailoringSHA256"],
		TailoringChanges: row["TailoringChanges"],
		ARFFile:          row["ARFFile"],
		ARFSHA256:        row["ARFSHA256"],
		LaterFailure:     row["LaterFailure"],
		command:          fleet.CommandID(row["ExecutionId"]),
		isScan:           true,
	}
	if row["ended"] != "" {
		s.Scanned = time.Unix(int64(number("ended")), 0).UTC()
	}
	return s
}

// Assess returns the scans of the selected hosts, judged by the policy.
func Assess(ctx context.Context, api *client.Client, sel Selection) (*Assessment, error) {
	policy, err := ReadPolicy(ctx, api, sel.Day)
	if err != nil {
		return nil, err
	}
	return policy.Assess(ctx, api, sel)
}

// Summaries returns only the scans that Assess finds.
func Summaries(ctx context.Context, api *client.Client, profile string, hosts []fleet.NodeID) ([]Summary, error) {
	a, err := Assess(ctx, api, Selection{Profile: profile, Hosts: hosts})
	if err != nil {
		return nil, err
	}
	return a.Scans, nil
}

// Assess is like the function Assess, for a policy that was already read.
func (p *Policy) Assess(ctx context.Context, api *client.Client, sel Selection) (_ *Assessment, err error) {
	a := &Assessment{Scans: []Summary{}, Policy: p}
	if !p.IsEmpty() {
		if a.hosts, err = readHosts(ctx, api, sel); err != nil {
			return nil, err
		}
	}

	addRow := func(row patchspec.Row) {
		s := summaryOf(row)
		for rule := range strings.FieldsSeq(row["excepted"]) {
			if p.exceptionFor(s.Profile, rule, a.hosts[s.InstanceId].labels) != nil {
				s.Accepted++
			}
		}
		a.Scans = append(a.Scans, s)
	}
	result, err := query.EachRow(ctx, api, p.summarySQL(sel.Profile), sel.Day, addRow, sel.Hosts...)
	if err != nil {
		return nil, err
	}

	a.Scans = addUnknownHosts(a.Scans, result.Unknown)
	if len(p.Groups) > 0 {
		a.applyGroups(sel.Profile)
	}
	if len(sel.Hosts) == 0 && !api.Limited() {
		a.EmptyGroups = a.findEmptyGroups(sel.Profile)
	}
	for i := range a.Scans {
		a.Scans[i].Status = statusOf(&a.Scans[i])
	}
	slices.SortStableFunc(a.Scans, func(x, y Summary) int { return nodeset.Compare(x.Name, y.Name) })
	return a, nil
}

// summarySQL returns the query for the summaries. Its column "excepted" lists those of a scan's
// failed rules that any exception names. One query reads both, so that they describe the same scan.
func (p *Policy) summarySQL(profile string) string {
	var rules []string
	for _, e := range p.Exceptions {
		if !e.Expired {
			rules = append(rules, strings.ToLower(scap.ShortID(e.Rule)))
		}
	}

	// With IN instead of instr, the voter would report each host that lacks one of the rules as unknown.
	join := ""
	if len(rules) > 0 {
		join = `LEFT JOIN (
			SELECT node_id, Profile, group_concat(Rule, ' ') AS excepted
			FROM scap_result
			WHERE Result = 'fail' AND instr(` + query.Literal(" "+strings.Join(rules, " ")+" ") + `, ' ' || lower(Rule) || ' ')
			GROUP BY node_id, Profile
		) USING (node_id, Profile)`
	}
	return `SELECT *, unixepoch(EndTime) AS ended
		FROM scap_summary ` + join + `
		WHERE ` + profileCondition(profile) + `
		ORDER BY node_id, Profile`
}

func readHosts(ctx context.Context, api *client.Client, sel Selection) (map[fleet.NodeID]host, error) {
	hosts := map[fleet.NodeID]host{}
	var decodeErr error
	addRow := func(row patchspec.Row) {
		h := host{name: row["node"]}
		decodeErr = cmp.Or(decodeErr, json.Unmarshal([]byte(row["labels"]), &h.labels))
		hosts[fleet.NodeID(row["node_id"])] = h
	}
	_, err := query.EachRow(ctx, api, "SELECT node, node_id, labels FROM node ORDER BY node_id", sel.Day, addRow, sel.Hosts...)
	return hosts, cmp.Or(err, decodeErr)
}

// Members returns the names of the selected hosts that belong to a group.
func (a *Assessment) Members(g *Group) (names []string) {
	for _, h := range a.hosts {
		if g.Labels.Match(h.labels) {
			names = append(names, h.name)
		}
	}
	return names
}

func (a *Assessment) findEmptyGroups(profile string) (names []string) {
	for i := range a.Policy.Groups {
		g := &a.Policy.Groups[i]
		if (profile == "" || scap.SameID(g.Profile, profile)) && len(a.Members(g)) == 0 {
			names = append(names, g.Name)
		}
	}
	return names
}

// addUnknownHosts merges the voters' list of hosts whose data is missing or stale into the summaries.
// It sets the Reason of their summaries, and appends one for each host that has none.
func addUnknownHosts(all []Summary, unknown []fleet.UnknownFacts) []Summary {
	scanned := map[fleet.NodeID]bool{}
	explained := map[fleet.NodeID]bool{} // one of the host's rows has a reason
	for _, s := range all {
		scanned[s.InstanceId] = true
		if s.Reason != "" {
			explained[s.InstanceId] = true
		}
	}

	outdated := map[fleet.NodeID]string{}
	for _, u := range unknown {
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
	}
	return all
}

// applyGroups requires each host to have the scans of its groups, and excuses the hosts without a
// group. profile is the selected one, or empty for all.
func (a *Assessment) applyGroups(profile string) {
	// A profile without a group applies to every host, as it does in a fleet without groups.
	appliesToAll := profile != "" && !a.Policy.HasGroupFor(profile)
	byHost := map[fleet.NodeID][]Summary{}
	for _, s := range a.Scans {
		byHost[s.InstanceId] = append(byHost[s.InstanceId], s)
		appliesToAll = appliesToAll || (s.isScan && !a.Policy.HasGroupFor(s.Profile))
	}

	a.Scans = []Summary{}
	for _, id := range slices.Sorted(maps.Keys(byHost)) {
		scans := byHost[id]
		h, isKnown := a.hosts[id] // it is not if it has just joined
		for i := range a.Policy.Groups {
			g := &a.Policy.Groups[i]
			if (profile == "" || scap.SameID(g.Profile, profile)) && g.Labels.Match(h.labels) {
				scans = requireScan(scans, g, a.Policy.Conflict(g, h.labels))
			}
		}

		if lacksProfile := scans[0].Profile == ""; lacksProfile && isKnown && !appliesToAll {
			a.Ungrouped = append(a.Ungrouped, h.name)
			continue
		}
		a.Scans = append(a.Scans, scans...)
	}
}

// requireScan makes one of a host's summaries stand for the scan that a group requires. A host
// without scans has a single summary without a profile. conflict is the result of Policy.Conflict.
func requireScan(scans []Summary, g *Group, conflict string) []Summary {
	profile := strings.ToLower(scap.ShortID(g.Profile))
	i := slices.IndexFunc(scans, func(s Summary) bool { return s.Profile == profile || s.Profile == "" })
	if i < 0 {
		i = len(scans)
		scans = append(scans, Summary{InstanceId: scans[0].InstanceId, Name: scans[0].Name, Reason: "never scanned with the profile " + profile})
	}

	s := &scans[i]
	s.Profile = profile
	s.Group = cmp.Or(s.Group, g.Name)
	s.Reason = cmp.Or(conflict, s.Reason)
	if s.isScan && s.Reason == "" && (s.Content != g.Content || s.Tailoring != g.Tailoring) {
		s.Reason = fmt.Sprintf("scanned with %s, but the group %s has %s: run fleet hardening scan",
			DescribeFiles(s.Content, s.Tailoring), g.Name, DescribeFiles(g.Content, g.Tailoring))
	}
	return scans
}

// DescribeFiles names content with its tailoring file, if there is one.
func DescribeFiles(content, tailoring string) string {
	if tailoring == "" {
		return content
	}
	return content + " and " + tailoring
}

func statusOf(s *Summary) string {
	switch {
	case s.Failed > s.Accepted: // a failure counts even if the data is stale
		return patching.NonCompliant
	case s.Reason != "":
		return patching.Unknown
	}
	return patching.Compliant
}
