package agentcmd

// This file prints what needs attention: as a list for "fleet status", and as one line for
// "fleet status --check --full".

import (
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"fleet/node/cli/cmdenv"
	"fleet/node/cli/display"
	"fleet/node/fleet"
	"fleet/node/operator/attention"
	"fleet/node/spec/nodeset"
)

// fullCheckResult is the JSON output of the full check.
type fullCheckResult struct {
	Status  string `json:"Status"`
	Message string `json:"Message"`
	*attention.Report
}

// runFullCheck prints one line that reports whether anything needs attention.
func runFullCheck(env *cmdenv.Env, c *cli.Context) error {
	report := readAttention(env, c)

	// The voters allow a stopped agent the time of a reboot, but this machine is evidently running.
	if host := readHostState(env, c); host.agentDown {
		down := attention.Item{Kind: attention.HostsOffline, Level: attention.Outage, Title: host.err.Error(), Remedy: fleet.HintOf(host.err)}
		report.Items = append([]attention.Item{down}, report.Items...)
	}

	result := fullCheckResult{Status: report.Status(), Message: report.Summary(), Report: report}
	return printCheck(env, c, result, result.Status, result.Message)
}

func readAttention(env *cmdenv.Env, c *cli.Context) *attention.Report {
	api, err := env.Connect(c)
	if err != nil {
		return attention.Unreachable(err)
	}
	defer api.Close()
	return attention.Check(c.Context, api)
}

// maxListedHosts is the length in bytes above which a list of hosts is cut.
const maxListedHosts = 200

// writeAttention writes the list of what needs attention, and what could not be checked.
func writeAttention(env *cmdenv.Env, w io.Writer, r *attention.Report) {
	switch problems := len(r.Problems()); {
	case r.Status() == fleet.HealthOK:
		fmt.Fprintln(w, "\nNothing needs attention.")
	case problems == 0:
		fmt.Fprintln(w, "\nThe check is incomplete.")
	default:
		fmt.Fprintln(w, "\nNeeds attention:")
	}

	for _, item := range r.Items {
		text := display.JoinNonEmpty(": ", item.Title, hostsText(item.Hosts), item.Detail)
		label := env.Paint(env.OutTTY, levelColor(item.Level), fmt.Sprintf("%-7s", item.Level))
		fmt.Fprintf(w, "%s  %s\n", label, display.EscapeCell(text))
		if item.Remedy != "" {
			fmt.Fprintf(w, "         %s\n", display.EscapeCell(item.Remedy))
		}
	}

	for _, gap := range r.Unchecked {
		fmt.Fprintf(w, "not checked: %s\n", display.EscapeCell(gap.Part+": "+gap.Reason))
	}
	if len(r.Hidden) > 0 {
		fmt.Fprintf(w, "outside your roles: %s\n", strings.Join(r.Hidden, ", "))
	}
	if r.Silenced > 0 {
		fmt.Fprintf(w, "%d silenced; see: fleet warning ls\n", r.Silenced)
	}
}

func hostsText(names []string) string {
	if set := nodeset.Fold(names); len(set) <= maxListedHosts {
		return set
	}
	return fleet.FewOf(names)
}

func levelColor(level attention.Level) string {
	switch level {
	case attention.Outage, attention.Severe:
		return cmdenv.Red
	case attention.Notice:
		return cmdenv.Bold
	}
	return cmdenv.Yellow
}
