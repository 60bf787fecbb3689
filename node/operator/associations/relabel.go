package associations

import (
	"sync"

	"fleet/node/fleet"
)

// AssumeLabels makes the Linter select hosts by labels that are not stored yet. Hosts that are
// absent from planned keep theirs. Call it before any other method.
func (l *Linter) AssumeLabels(planned map[fleet.NodeID]map[string]string) {
	stored := l.nodes
	l.nodes = sync.OnceValues(func() ([]fleet.NodeView, error) {
		nodes, err := stored()
		if err != nil {
			return nil, err
		}
		for i, node := range nodes {
			if labels, ok := planned[node.InstanceId]; ok {
				nodes[i].Labels = labels
			}
		}
		return nodes, nil
	})
}
