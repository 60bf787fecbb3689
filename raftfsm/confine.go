package raftfsm

// Authorize only checks that a principal is permitted an operation in general. A confinement
// checks the content of a request, such as the host that it names. A principal is an operator or a
// lease, which is a temporary key. It is "limited" if its permissions come only from roles, which can
// restrict it to certain hosts and names.
//
// Apply runs these checks for each log entry, and Restore repeats them for the requests in a snapshot.

import (
	"maps"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/spec/policy"
	"fleet/raftfsm/entry"
	"fleet/raftfsm/state"
)

// confinement checks the requests of one principal at one time.
type confinement struct {
	state.View
	by    *fleet.Operator     // the principal that signed the requests
	may   *policy.Permissions // its permissions
	stamp int64

	// past is nil in Apply. In Restore, it returns a host with the labels that it may have had at stamp.
	past func(fleet.NodeID) *policy.Host
}

func newConfinement(v state.View, by *fleet.Operator, stamp int64) *confinement {
	return &confinement{View: v, by: by, may: policy.Of(by), stamp: stamp}
}

// check accepts a request that is within the principal's limits.
func (c *confinement) check(operation string, request []byte) error {
	if operation == entry.DefineOperation+fleet.ProviderType {
		if err := c.mayDefineProvider(); err != nil {
			return err
		}
	}

	// Definitions and backup schedules can have an owner, which is checked for every principal.
	switch {
	case strings.HasPrefix(operation, entry.DefineOperation):
		return parseAndCheck(entry.ParseDefine, request, func(req *entry.DefineV1) error { return c.checkDefine(operation, req) })
	case operation == entry.KindScheduleBackup.Operation():
		return parseAndCheck(entry.ParseScheduleBackup, request, c.checkScheduleBackup)
	case !c.by.Limited():
		return nil
	}
	return c.checkRoleLimits(operation, request)
}

// checkRoleLimits checks that a limited principal's roles cover the object of a request. An operation
// that is not listed here requires a permission without limits.
func (c *confinement) checkRoleLimits(operation string, request []byte) error {
	switch operation {
	case policy.SendCommand, policy.CancelCommand: // checked by commandTargets and cancelCommand
		return nil
	case policy.AddTags:
		return parseAndCheck(entry.ParseAddTags, request, c.checkAddTags)
	case policy.RemoveTags:
		return parseAndCheck(entry.ParseRemoveTags, request, c.checkRemoveTags)
	case entry.KindRenameNode.Operation():
		return parseAndCheck(entry.ParseRenameNode, request, c.checkRename)
	case entry.KindRemoveNode.Operation():
		return parseAndCheck(entry.ParseRemoveNode, request, c.checkRemoveNode)
	case entry.KindCreateActivation.Operation():
		return parseAndCheck(entry.ParseCreateActivation, request, c.checkCreateActivation)
	case entry.KindDeleteActivation.Operation():
		return parseAndCheck(entry.ParseDeleteActivation, request, c.checkDeleteActivation)
	case entry.KindPutTarget.Operation():
		return parseAndCheck(entry.ParsePutTarget, request, c.checkPutTarget)
	case entry.KindDeleteTarget.Operation():
		return parseAndCheck(entry.ParseDeleteTarget, request, c.checkDeleteTarget)
	case entry.KindRevokeLease.Operation(), policy.SignalExecution: // checked by revokeLease and applySignal
		return nil
	}
	return c.may.Check(policy.Request{Operation: operation})
}

// parseAndCheck parses a request and passes it to check.
func parseAndCheck[Req any](parse func([]byte) (*Req, error), request []byte, check func(*Req) error) error {
	req, err := parse(request)
	if err != nil {
		return err
	}
	return check(req)
}

func (c *confinement) checkAddTags(req *entry.AddTagsToResourceV1) error {
	labels := entry.Labels(req.Tags)
	keys := slices.Sorted(maps.Keys(labels))
	return c.checkRelabel(policy.AddTags, req.ResourceId, keys)
}

func (c *confinement) checkRemoveTags(req *entry.RemoveTagsFromResourceV1) error {
	return c.checkRelabel(policy.RemoveTags, req.ResourceId, req.TagKeys)
}

func (c *confinement) checkRemoveNode(req *entry.DeregisterManagedInstanceV1) error {
	return c.checkOnHost(policy.Request{Operation: entry.KindRemoveNode.Operation()}, fleet.NodeID(req.InstanceId))
}

func (c *confinement) checkPutTarget(req *entry.PutTargetV1) error {
	return c.may.Check(policy.Request{Operation: entry.KindPutTarget.Operation(), Name: req.Name})
}

func (c *confinement) checkDeleteTarget(req *entry.DeleteTargetV1) error {
	return c.may.Check(policy.Request{Operation: entry.KindDeleteTarget.Operation(), Name: req.Name})
}

// host returns a host for a permission check. An unreadable host is named by its ID, and a
// nonexistent one has no labels, so that a denial reveals neither its name nor its existence.
func (c *confinement) host(id fleet.NodeID) *policy.Host {
	find := c.Host
	if c.past != nil {
		find = c.past
	}

	h := find(id)
	if h == nil {
		h = &policy.Host{Name: string(id)}
	} else if !c.may.Allows(policy.Request{Operation: policy.ReadHosts, Host: h}) {
		h.Name = string(id)
	}
	return h
}

func (c *confinement) checkOnHost(r policy.Request, id fleet.NodeID) error {
	r.Host = c.host(id)
	return c.may.Check(r)
}

// checkDefine checks the name and the owner of each definition that a request changes.
func (c *confinement) checkDefine(operation string, req *entry.DefineV1) error {
	for _, item := range req.Items {
		if c.by.Limited() {
			if err := c.may.Check(policy.Request{Operation: operation, Name: item.Name}); err != nil {
				return err
			}
		}

		ownerName := item.Attributes[fleet.OwnerAttribute]
		storesVersion := item.SHA256 != "" // a removal or a change of metadata has no content
		needsOwner := definesOwnedType(operation) && storesVersion
		if needsOwner || ownerName != "" {
			if _, err := c.owner(ownerName); err != nil {
				return err
			}
		}

		// PatchOwner is a built-in service account for scheduled patching. Other objects could leak what
		// it may read: a notification would keep sending host events to its author's webhook.
		if fleet.OperatorName(ownerName) == policy.PatchOwner && operation != policy.DefineWindow {
			return fleet.Errorf(fleet.Invalid, "%s can own only maintenance windows", ownerName)
		}
	}
	return nil
}

// definesOwnedType reports whether every version that an operation stores must have an owner.
func definesOwnedType(operation string) bool {
	switch operation {
	case policy.DefineGrant, policy.DefineWindow, policy.DefineAssociation, policy.DefineNotification, policy.DefineRunbook:
		return true
	}
	return false
}

func (c *confinement) checkScheduleBackup(req *entry.ScheduleBackupV1) error {
	if req.Remove {
		return nil
	}
	if req.Keys {
		// The signer chooses the recipients, so the owner's permissions are not enough.
		if err := mayBackUpKeys(c.by); err != nil {
			return err
		}
	}

	owner, err := c.owner(req.Owner)
	if err != nil {
		return err
	}
	return mayBackUp(owner)
}

// owner returns the owner of a long-lived object, such as a schedule: the named service
// account, or else the signer. It fails if the signer may not give the object that owner.
func (c *confinement) owner(name string) (*fleet.Operator, error) {
	signerIsLease := c.by.Parent != ""
	switch {
	case name != "":
		return CheckOwner(c.View, c.by, name, c.stamp)
	case signerIsLease:
		return nil, fleet.CodeErrorf(fleet.Denied, "AccessDeniedException",
			"lease %q cannot own an object that outlives it", c.by.Name).
			WithHint("name a service account with --owner")
	}
	return c.by, nil
}
