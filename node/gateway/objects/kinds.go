package objects

import (
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/definitions"
	"fleet/node/spec/association"
	"fleet/node/spec/definition"
	"fleet/node/spec/window"
)

// A Kind maps one of SSM's resource types to a definition type.
type Kind struct {
	Type     string
	resource string                   // in ARNs
	Missing  string                   // the code of the error for an unknown ID
	ID       func(name string) string // nil if the name is the ID
}

// Kinds that clients identify by name.
var (
	Parameter       = &Kind{definition.Parameter, "parameter", "ParameterNotFound", nil}
	Document        = &Kind{"Document", "document", "InvalidDocument", nil}
	Runbook         = &Kind{fleet.RunbookType, "document", "InvalidDocument", nil}
	SessionDocument = &Kind{definition.SessionDocument, "document", "InvalidDocument", nil}
	Package         = &Kind{fleet.PackageType, "document", "InvalidDocument", nil}
	Freeze          = &Kind{fleet.FreezeType, "document", "InvalidDocument", nil}
)

// Kinds that clients identify by ID.
var (
	Baseline    = &Kind{"Baseline", "patchbaseline", "DoesNotExistException", definition.BaselineID}
	Window      = &Kind{fleet.WindowType, "maintenancewindow", "DoesNotExistException", window.ID}
	Association = &Kind{fleet.AssociationType, "association", "AssociationDoesNotExist", association.ID}
)

// Node is only for WithoutARN, because a host is not a definition.
var Node = &Kind{resource: "managed-instance"}

// WithoutARN returns the ID or name in an ARN of any region and account, and other text unchanged.
func (k *Kind) WithoutARN(text string) string {
	resources := []string{k.resource}
	if k.resource == "document" {
		resources = append(resources, "automation-definition") // as in Terraform's ARN of an Automation document
	}
	for _, resource := range resources {
		if _, id, found := strings.Cut(text, ":"+resource+"/"); found && strings.HasPrefix(text, "arn:") {
			return id
		}
	}
	return text
}

// NotFound returns SSM's error for an unknown ID.
func (k *Kind) NotFound(id string) error {
	return fleet.CodeErrorf(fleet.NotFound, k.Missing, "%s %s does not exist", definitions.TypeName(k.Type), id)
}
