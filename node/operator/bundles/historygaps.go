package bundles

import (
	"encoding/json"
	"fmt"
	"os"
	"time"

	"fleet/node/fleet"
	"fleet/node/operator/targets"
	"fleet/node/spec/nodeset"
)

// trailLine has the fields of an exported audit line that can reveal a gap.
type trailLine struct {
	Time    time.Time         `json:"Time"`
	Action  string            `json:"Action"`
	Outcome string            `json:"Outcome"`
	Hosts   []fleet.AuditHost `json:"Hosts"`
	Detail  map[string]string `json:"Detail"`
}

// historyGaps reads an exported audit trail, and returns a note for each reason why the fleet's
// history may be incomplete. nodes are the fleet's current hosts.
func historyGaps(path string, nodes []fleet.NodeView) (notes []string, _ error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // only read

	var formerHosts []string
	known := targets.NamesByID(nodes)
	for lines := json.NewDecoder(file); lines.More(); {
		var line trailLine
		if err := lines.Decode(&line); err != nil {
			return nil, err
		}
		if note := line.recoveryNote(); note != "" {
			notes = append(notes, note)
		}
		for _, h := range line.Hosts {
			if known[h.ID] == "" && h.Name != "" {
				known[h.ID] = h.Name
				formerHosts = append(formerHosts, h.Name)
			}
		}
	}

	if len(formerHosts) > 0 { // a new voter inherits only the history of earlier days
		notes = append(notes, "package changes may be missing for hosts that have left the fleet: "+nodeset.Fold(formerHosts))
	}
	return notes, nil
}

// recoveryNote describes what a restore or forced recovery has lost, or returns "" for any other line.
// Both reuse the sequence numbers of the lost lines, so the trail itself shows no gap.
func (l *trailLine) recoveryNote() string {
	if l.Outcome != fleet.OutcomeSuccess {
		return ""
	}

	at := l.Time.UTC().Format(time.RFC3339)
	lastChange := l.Detail["LastChange"]
	switch l.Action {
	case fleet.ActionRestore:
		return fmt.Sprintf("a backup was restored at %s: audit lines from %s until then are lost, and package changes may be missing", at, lastChange)
	case fleet.ActionRecover:
		return fmt.Sprintf("the quorum was recovered by force at %s: audit lines from %s until then may be lost", at, lastChange)
	}
	return ""
}
