package audit

import (
	"fmt"

	"fleet/node/fleet"
	"fleet/node/peer/rpc"
	"fleet/node/protocol/auditformat"
)

// This file adds the problems that a check of the audit files finds to its response. The response
// lists only a limited number, so adjacent missing files are reported together.

// missingFiles reports a run of adjacent missing files as one problem.
type missingFiles struct {
	run fleet.AuditRange // the lines of the run that was reported last
}

// report adds a missing file to resp. Files must be reported newest first.
func (m *missingFiles) report(resp *rpc.CheckAuditResponse, path string, lines fleet.AuditRange, repairable bool) {
	// Once resp is full, its last problem may not be that of the run.
	adjoinsRun := m.run.First == lines.Last+1
	if adjoinsRun && resp.More == 0 {
		last := &resp.Problems[len(resp.Problems)-1]
		if last.Repairable == repairable {
			m.run.First = lines.First
			last.File = path
			last.Message = fmt.Sprintf("missing: this file and later ones, with Seq %s", m.run)
			return
		}
	}

	m.run = lines
	problem := fleet.AuditProblem{Message: fmt.Sprintf("missing: the file with Seq %s", lines)}
	addProblems(resp, path, []fleet.AuditProblem{problem}, repairable)
}

// addProblems adds the problems of a file to resp. Those over the limit are only counted.
func addProblems(resp *rpc.CheckAuditResponse, path string, problems []fleet.AuditProblem, repairable bool) {
	for _, p := range problems {
		p.File = path
		p.Repairable = repairable
		if len(resp.Problems) < auditformat.MaxProblems {
			resp.Problems = append(resp.Problems, p)
		} else {
			resp.More++
		}
	}
}
