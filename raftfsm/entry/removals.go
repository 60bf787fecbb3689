package entry

import (
	"fleet/node/fleet"
)

// RemoveNode permanently removes a host. Its request is a DeregisterManagedInstanceV1.
type RemoveNode struct{ Authority }

// Kind returns KindRemoveNode.
func (*RemoveNode) Kind() Kind { return KindRemoveNode }

// Check validates the fields.
func (n *RemoveNode) Check() error { return n.check(withoutID) }

// DeregisterManagedInstanceV1 is the signed request to remove a node.
type DeregisterManagedInstanceV1 struct {
	InstanceId string `json:"InstanceId"` // a node ID
}

// ParseRemoveNode reads the request of a RemoveNode.
func ParseRemoveNode(b []byte) (*DeregisterManagedInstanceV1, error) {
	return parse[DeregisterManagedInstanceV1](b)
}

func (r *DeregisterManagedInstanceV1) check() error { return checkInstance(r.InstanceId) }

// checkInstance validates a node ID.
func checkInstance(id string) error {
	if _, err := fleet.ParseNodeID(id); err != nil {
		return invalidf("InvalidInstanceId", "%v", err)
	}
	return nil
}

// Leave removes a host at its own signed request.
type Leave struct {
	Stamp   int64  `msgpack:"s"`
	Request []byte `msgpack:"q"` // parsed by identity.ParseLeave
}

// Kind returns KindLeave.
func (*Leave) Kind() Kind { return KindLeave }

// Check validates the fields.
func (l *Leave) Check() error {
	if err := CheckStamp(l.Stamp); err != nil {
		return err
	}
	return checkBytes("farewell", l.Request, maxNodeRequest)
}
