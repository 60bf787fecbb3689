package condition

import (
	"fmt"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator"
	"fleet/node/spec/patchspec"
)

// A Kind says what a problem is about.
type Kind string

// The kinds.
const (
	DiskFull      Kind = "DiskFull"
	ServiceFailed Kind = "ServiceFailed"
	StateFailed   Kind = "StateFailed"
)

// A Problem is one kind of thing that is wrong with a host. Its cause comes from the host, so escape it.
type Problem struct {
	Kind   Kind
	Title  string // such as "Disk full"
	Cause  string // such as "/var is 100% full"
	Severe bool
}

// SevereFirst orders problems by their severity.
func SevereFirst(a, b Problem) int {
	switch {
	case a.Severe == b.Severe:
		return 0
	case a.Severe:
		return -1
	}
	return 1
}

// A check finds one kind of problem.
type check struct {
	sql      string                        // selects node_id first, and ends with its WHERE clause
	describe func([]patchspec.Row) Problem // receives the rows of one host
	optional bool                          // a host that cannot collect this table has no such problem
}

// How much of a file system's space or inodes is used when it counts as nearly full, and as full.
const (
	nearlyFullPercent = 90
	fullPercent       = 99
)

var checks = []check{
	{
		// A read-only file system, such as that of a DVD, is always full.
		sql: fmt.Sprintf(`SELECT node_id, Path, UsedPercent, InodePercent FROM mount
			WHERE (UsedPercent >= %[1]d OR InodePercent >= %[1]d) AND ',' || coalesce(Options, '') || ',' NOT LIKE '%%,ro,%%'`, nearlyFullPercent),
		describe: describeDisks,
	},
	{
		sql:      `SELECT node_id, Name FROM service WHERE Status = 'Failed'`,
		describe: describeServices,
		optional: true, // a container may have no service manager
	},
	{
		sql:      `SELECT node_id, Name, Status FROM association WHERE Status IN ('Failed', 'Drifted')`,
		describe: describeAssociations,
	},
}

func describeDisks(rows []patchspec.Row) Problem {
	p := Problem{Kind: DiskFull, Title: "Disk nearly full"}
	var causes []string
	for _, row := range rows {
		space, _ := strconv.Atoi(row["UsedPercent"])   // 0 if it is unknown
		inodes, _ := strconv.Atoi(row["InodePercent"]) // likewise
		if max(space, inodes) >= fullPercent {
			p.Title, p.Severe = "Disk full", true
		}

		if inodes > space {
			causes = append(causes, fmt.Sprintf("%s uses %d%% of its inodes", row["Path"], inodes))
		} else {
			causes = append(causes, fmt.Sprintf("%s is %d%% full", row["Path"], space))
		}
	}
	p.Cause = fleet.FewOf(causes)
	return p
}

func describeServices(rows []patchspec.Row) Problem {
	names := operator.Map(rows, func(row patchspec.Row) string { return row["Name"] })
	return Problem{Kind: ServiceFailed, Title: operator.Count(len(names), "failed service"), Cause: fleet.FewOf(names)}
}

func describeAssociations(rows []patchspec.Row) Problem {
	causes := operator.Map(rows, func(row patchspec.Row) string { return row["Name"] + " has " + strings.ToLower(row["Status"]) })
	return Problem{Kind: StateFailed, Title: "Not in its desired state", Cause: fleet.FewOf(causes)}
}
