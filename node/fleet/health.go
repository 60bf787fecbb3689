package fleet

import (
	"fmt"
	"slices"
	"strings"
)

// Quorum health statuses, named as in monitoring systems.
const (
	HealthOK       = "OK"
	HealthWarning  = "WARNING"  // losing one more voter would lose the quorum
	HealthCritical = "CRITICAL" // no quorum
)

// Health is the health of the quorum, as seen by one host.
type Health struct {
	Status    string `json:"Status"`
	Message   string `json:"Message"` // one line
	Voters    int    `json:"Voters"`
	Answering int    `json:"Answering"` // number of reachable voters

	// Members lists the voters. It is set when a host is queried directly, because a host that
	// started while the others were offline knows nothing else about the quorum.
	Members []QuorumMember `json:"Members,omitempty"`
}

// HealthOf computes the health from the number of reachable voters and whether there is a leader.
func HealthOf(voters, answering int, leader bool) Health {
	h := Health{
		Status:    HealthOK,
		Message:   fmt.Sprintf("%d of %d voters reachable", answering, voters),
		Voters:    voters,
		Answering: answering,
	}

	switch majority := voters/2 + 1; {
	case answering < majority:
		h.Status = HealthCritical
		h.Message += ": no quorum, so you cannot run commands"
	case !leader:
		h.Status = HealthCritical
		h.Message += ", but there is no leader, so you cannot run commands"
	case answering == majority:
		h.Status = HealthWarning
		h.Message += ": if one fails, you cannot run commands"
	}
	return h
}

// Strict returns the health with every warning counted as a problem.
func (h Health) Strict(warnings []Warning) Health {
	if len(warnings) == 0 {
		return h
	}
	var codes []string
	for _, w := range warnings {
		codes = append(codes, w.Code)
	}
	slices.Sort(codes)

	h.Message += "; warnings: " + strings.Join(slices.Compact(codes), ", ")
	if h.Status == HealthOK {
		h.Status = HealthWarning
	}
	return h
}
