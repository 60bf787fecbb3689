package node

import (
	"fleet/node/agent/part"
	"fleet/node/operator/compliance"
	"fleet/node/spec/findingspec"
)

func (h quorumHalf) findingParts() []part.Named {
	return []part.Named{{Name: "findings", Part: h.newMonitor()}}
}

func (h quorumHalf) newMonitor() *compliance.Monitor {
	return &compliance.Monitor{
		API:     h.api.ComplianceReader(),
		Reports: h.facts,
		Store:   h.Store,
		Commit:  h.Notes().SetConditions,
		Now:     h.Stamp,
		Log:     h.Log("findings"),
		Settle:  h.LostAfter(),
	}
}

// Compliance returns the last evaluation of compliance, on the leader.
func (h *hostServices) Compliance() *findingspec.Evaluation {
	if m := h.member.Load(); m != nil {
		for _, p := range m.parts {
			if monitor, ok := p.Part.(*compliance.Monitor); ok {
				return monitor.Last()
			}
		}
	}
	return nil
}
