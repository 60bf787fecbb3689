package doctor

import (
	"context"
	"fmt"
	"strings"

	"fleet/node/fleet"
)

// ExamineVoters checks a client's connection to each of o.Addresses. A client needs neither
// UDP nor an open port. It uses only Addresses, Fleet, Dial and Now, which must be set.
func ExamineVoters(ctx context.Context, o Options) []Finding {
	e := &examination{Options: o, client: true}
	e.checkRemotes(ctx)
	return e.found
}

// Access returns the findings for an operator's attempt to read the fleet's status.
func Access(operator fleet.OperatorName, status *fleet.GetStatusResult, err error) []Finding {
	if err != nil {
		remedy := strings.ReplaceAll(fleet.HintOf(err), "\n", "; ")
		return []Finding{{Check: "client", State: Problem, Text: strings.Join(strings.Fields(err.Error()), " "), Remedy: remedy}}
	}

	login := Finding{Check: "client", State: OK, Text: fmt.Sprintf("logged in to fleet %s as %s", status.Name, operator)}
	quorum := Finding{Check: "quorum", State: OK, Text: fmt.Sprintf("%d of %d voters are online", status.Reachable, status.Voters)}
	if status.Reachable < status.Voters {
		quorum.State = Warning
		quorum.Remedy = "find the others with fleet quorum ls, and start fleet on them"
	}
	return []Finding{login, quorum}
}
