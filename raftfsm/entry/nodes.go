package entry

import (
	"fleet/node/fleet"
)

// maxNodeRequest is the largest request that a host signs, in bytes.
const maxNodeRequest = 4 << 10

// Enrol adds a host that proved possession of its agent key and an activation code.
type Enrol struct {
	Stamp   int64  `msgpack:"s"`
	Request []byte `msgpack:"q"` // parsed by identity.ParseJoinRequest
}

// Kind returns KindEnrol.
func (*Enrol) Kind() Kind { return KindEnrol }

// Check validates the fields.
func (e *Enrol) Check() error {
	if err := CheckStamp(e.Stamp); err != nil {
		return err
	}
	return checkBytes("join request", e.Request, maxNodeRequest)
}

// Address records a host's change of address.
type Address struct {
	Stamp   int64  `msgpack:"s"`
	Request []byte `msgpack:"q"` // parsed by identity.ParseAddressChange
}

// Kind returns KindAddress.
func (*Address) Kind() Kind { return KindAddress }

// Check validates the fields.
func (a *Address) Check() error {
	if err := CheckStamp(a.Stamp); err != nil {
		return err
	}
	return checkBytes("change of address", a.Request, maxNodeRequest)
}

// AddTags sets labels of a node. Its request is an AddTagsToResourceV1.
type AddTags struct{ Authority }

// Kind returns KindAddTags.
func (*AddTags) Kind() Kind { return KindAddTags }

// Check validates the fields.
func (t *AddTags) Check() error { return t.check(withoutID) }

// RemoveTags removes labels from a node. Its request is a RemoveTagsFromResourceV1.
type RemoveTags struct{ Authority }

// Kind returns KindRemoveTags.
func (*RemoveTags) Kind() Kind { return KindRemoveTags }

// Check validates the fields.
func (t *RemoveTags) Check() error { return t.check(withoutID) }

// AddTagsToResourceV1 is the signed request to set labels of a node.
type AddTagsToResourceV1 struct {
	ResourceType string `json:"ResourceType"` // "ManagedInstance"
	ResourceId   string `json:"ResourceId"`   // a node ID
	Tags         []Tag  `json:"Tags"`         // 1 to MaxLabels
}

// ParseAddTags reads the request of an AddTags.
func ParseAddTags(b []byte) (*AddTagsToResourceV1, error) { return parse[AddTagsToResourceV1](b) }

func (r *AddTagsToResourceV1) check() error {
	if err := checkResource(r.ResourceType, r.ResourceId); err != nil {
		return err
	}
	if len(r.Tags) == 0 {
		return invalidf(validation, "Tags is empty")
	}
	return checkTags(r.Tags)
}

// RemoveTagsFromResourceV1 is the signed request to remove labels from a node.
type RemoveTagsFromResourceV1 struct {
	ResourceType string   `json:"ResourceType"` // "ManagedInstance"
	ResourceId   string   `json:"ResourceId"`   // a node ID
	TagKeys      []string `json:"TagKeys"`      // 1 to MaxLabels; keys that the node does not have are ignored
}

// ParseRemoveTags reads the request of a RemoveTags.
func ParseRemoveTags(b []byte) (*RemoveTagsFromResourceV1, error) {
	return parse[RemoveTagsFromResourceV1](b)
}

func (r *RemoveTagsFromResourceV1) check() error {
	if err := checkResource(r.ResourceType, r.ResourceId); err != nil {
		return err
	}
	if err := CheckTagKeyCount(len(r.TagKeys)); err != nil {
		return err
	}
	for _, key := range r.TagKeys {
		if err := fleet.CheckLabel(key, ""); err != nil {
			return invalidf(validation, "%v", err)
		}
	}
	return nil
}

// checkResource checks that the resource to label is a ManagedInstance with a valid node ID.
func checkResource(kind, id string) error {
	if kind != "ManagedInstance" {
		return invalidf("InvalidResourceType", "ResourceType %.64q does not support labels: use ManagedInstance", kind)
	}
	if _, err := fleet.ParseNodeID(id); err != nil {
		return invalidf("InvalidResourceId", "%v", err)
	}
	return nil
}
