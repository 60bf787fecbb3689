package hardening

// This file reads the results of hardening scans from the inventory. The table scap_summary has a row
// for each host and profile, and scap_result has one for each rule that was checked.

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"time"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/spec/nodeset"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/scap"
)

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
		return "1" // true in SQLite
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

	const currentState = "" // instead of a past day
	all := []Summary{}
	addRow := func(row patchspec.Row) { all = append(all, summaryOf(row)) }
	sql := `SELECT *, unixepoch(EndTime) AS ended
		FROM scap_summary
		WHERE ` + profileCondition(profile) + `
		ORDER BY node_id, Profile`
	result, err := query.EachRow(ctx, api, sql, currentState, addRow, hosts...)
	if err != nil {
		return nil, err
	}

	all = addUnknownHosts(all, result.Unknown)
	for i := range all {
		all[i].Status = statusOf(&all[i])
	}
	slices.SortStableFunc(all, func(a, b Summary) int { return nodeset.Compare(a.Name, b.Name) })
	return all, nil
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

func statusOf(s *Summary) string {
	switch {
	case s.Failed > 0: // a failure counts even if the data is stale
		return patching.NonCompliant
	case s.Reason != "":
		return patching.Unknown
	}
	return patching.Compliant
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
	sql := `SELECT Rule, Result, Severity, count(*) AS Hosts, Profile, Title
		FROM scap_result
		WHERE ` + condition + `
		GROUP BY Profile, Rule, Result
		ORDER BY
			Profile,
			instr('fail error unknown manual pass notapplicable', Result),
			instr('high medium low info unknown', Severity),
			Hosts DESC,
			Rule`
	return query.Ask(ctx, api, fleet.QueryInventoryRequest{Only: hosts, Query: sql})
}
