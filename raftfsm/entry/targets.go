package entry

import (
	"regexp"
	"strings"

	"fleet/node/fleet"
)

// PutTarget creates or replaces a saved target. Its request is a PutTargetV1.
type PutTarget struct{ Authority }

// Kind returns KindPutTarget.
func (*PutTarget) Kind() Kind { return KindPutTarget }

// Check validates the fields.
func (t *PutTarget) Check() error { return t.check(withoutID) }

// DeleteTarget deletes a saved target. Its request is a DeleteTargetV1.
type DeleteTarget struct{ Authority }

// Kind returns KindDeleteTarget.
func (*DeleteTarget) Kind() Kind { return KindDeleteTarget }

// Check validates the fields.
func (t *DeleteTarget) Check() error { return t.check(withoutID) }

// Limits of a saved target.
const (
	MaxNodeSet      = 8 << 10
	MaxTargetLabels = MaxTargets - 1 // leaves one of a command's selectors for the node set
	MaxSavedTargets = 1000           // per fleet
)

// nodeSetPattern checks only the characters of a node set. The syntax grows between releases,
// and all voters must reach the same result.
var nodeSetPattern = regexp.MustCompile(`^[a-zA-Z0-9 .,!&^@*?/\[\]-]*$`)

// PutTargetV1 is the signed request to save a target: a node set, label selectors, or the
// intersection of both.
type PutTargetV1 struct {
	Name        string         `json:"Name"`
	Description string         `json:"Description,omitempty"` // at most 256 characters
	NodeSet     string         `json:"NodeSet,omitempty"`     // in the syntax of node/spec/nodeset; at most 8 KiB
	Targets     []fleet.Target `json:"Targets,omitempty"`     // tag:KEY or tag-key, at most 4, joined by AND
}

// ParsePutTarget reads the request of a PutTarget.
func ParsePutTarget(b []byte) (*PutTargetV1, error) { return parse[PutTargetV1](b) }

func (r *PutTargetV1) check() error {
	if _, err := fleet.ParseTargetName(r.Name); err != nil {
		return invalidf(validation, "%v", err)
	}
	if err := checkText("Description", r.Description, maxDescription); err != nil {
		return err
	}

	if len(r.NodeSet) > MaxNodeSet {
		return invalidf(validation, "NodeSet of %d bytes exceeds the limit of %d", len(r.NodeSet), MaxNodeSet)
	}
	if err := checkPattern("NodeSet", r.NodeSet, nodeSetPattern, "names, ranges, groups and operators"); err != nil {
		return err
	}
	if strings.TrimSpace(r.NodeSet) == "" && len(r.Targets) == 0 {
		return invalidf(validation, "either NodeSet or Targets is required")
	}

	if len(r.Targets) > MaxTargetLabels {
		return invalidf(validation, "%d Targets exceed the limit of %d", len(r.Targets), MaxTargetLabels)
	}
	for _, t := range r.Targets {
		if t.Key == "InstanceIds" {
			return invalidf("InvalidTarget", "the target key InstanceIds is not allowed here: list hosts in NodeSet")
		}
		if err := checkTarget(t); err != nil {
			return err
		}
	}
	return nil
}

// DeleteTargetV1 is the signed request to delete a saved target.
type DeleteTargetV1 struct {
	Name string `json:"Name"`
}

// ParseDeleteTarget reads the request of a DeleteTarget.
func ParseDeleteTarget(b []byte) (*DeleteTargetV1, error) { return parse[DeleteTargetV1](b) }

func (r *DeleteTargetV1) check() error {
	if _, err := fleet.ParseTargetName(r.Name); err != nil {
		return invalidf(validation, "%v", err)
	}
	return nil
}
