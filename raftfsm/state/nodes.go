package state

import (
	"fmt"
	"iter"

	"fleet/node/fleet"
)

// Node returns the node with this ID, or nil.
func (v View) Node(id fleet.NodeID) *fleet.Node {
	return first[fleet.Node](v, "nodes", "id", string(id))
}

// FindNode is like Node, but returns a NotFound error instead of nil.
func (v View) FindNode(id fleet.NodeID) (*fleet.Node, error) {
	if n := v.Node(id); n != nil {
		return n, nil
	}
	if r := v.Removal(id); r != nil {
		return nil, fleet.CodeErrorf(fleet.NotFound, "InvalidInstanceId", "%s", RemovedText(r))
	}
	return nil, fleet.CodeErrorf(fleet.NotFound, "InvalidInstanceId", "host %.32q is not enrolled in this fleet", string(id)).
		WithHint("list them with: fleet node ls")
}

// NodeByKey returns the node with this agent key, or nil.
func (v View) NodeByKey(key fleet.PublicKey) *fleet.Node {
	return first[fleet.Node](v, "nodes", "key", string(key[:]))
}

// Nodes returns all nodes, sorted by ID.
func (v View) Nodes() []*fleet.Node { return all[fleet.Node](v, "nodes", "id") }

// NodesAfter yields the nodes whose IDs sort after a text, in that order.
func (v View) NodesAfter(after string) iter.Seq[*fleet.Node] {
	return func(yield func(*fleet.Node) bool) {
		it, err := v.begin().LowerBound("nodes", "id", after)
		if err != nil {
			panic(fmt.Sprintf("read nodes: %v", err))
		}

		for n := range rowsOf[fleet.Node](it) {
			if string(n.ID) <= after { // the lower bound is inclusive
				continue
			}
			if !yield(n) {
				return
			}
		}
	}
}

// NodesByName returns the nodes with the given name, sorted by ID. Names are not unique.
func (v View) NodesByName(name string) []*fleet.Node {
	return all[fleet.Node](v, "nodes", "name", name)
}

// NodesByActivation returns the nodes that enrolled with an activation, by ID.
func (v View) NodesByActivation(id fleet.ActivationID) []*fleet.Node {
	return all[fleet.Node](v, "nodes", "activation", string(id))
}

// ClusterMembers returns the nodes that have this value of fleet.ClusterLabel, sorted by ID.
func (v View) ClusterMembers(cluster string) []*fleet.Node {
	return all[fleet.Node](v, "nodes", "cluster", cluster)
}

func clusterKey(n *fleet.Node) (cluster string, isMember bool) {
	cluster = n.Labels[fleet.ClusterLabel]
	return cluster, cluster != ""
}

// WatchNodes returns a channel that is closed when any node changes.
func (v View) WatchNodes() <-chan struct{} { return v.watch("nodes") }

// PutNode adds or replaces a node.
func (t *Txn) PutNode(n *fleet.Node) {
	if t.Node(n.ID) == nil {
		t.put("nodecount", &nodeCount{t.NodeCount() + 1})
	}
	t.put("nodes", n)
}

// nodeCount is derived from the nodes, and is not in snapshots.
type nodeCount struct{ n int }

// NodeCount returns the number of nodes, in constant time.
func (v View) NodeCount() int {
	if row := first[nodeCount](v, "nodecount", "id", ""); row != nil {
		return row.n
	}
	return 0
}

// NodeName returns the name of an enrolled host, or its ID if it is not enrolled.
func (v View) NodeName(id fleet.NodeID) string {
	if n := v.Node(id); n != nil {
		return n.Name
	}
	return string(id)
}
