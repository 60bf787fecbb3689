package patch

import (
	"fleet/node/spec/exportspec"
	"fleet/node/spec/patchspec"
)

// The Go library of release 0.4.0 exposed these types by these names.
type (
	AptList       = exportspec.AptList
	Description   = exportspec.Description
	ExportOptions = exportspec.ExportOptions
	Held          = exportspec.Held
	HostSystem    = exportspec.HostSystem
	RPMRepository = exportspec.RPMRepository
	Request       = exportspec.Request
	Sources       = exportspec.Sources
	Change        = patchspec.Change
	Patch         = patchspec.Patch
	Plan          = patchspec.Plan
	Report        = patchspec.Report
	Row           = patchspec.Row
	SnapshotUsed  = patchspec.SnapshotUsed
	State         = patchspec.State
	Step          = patchspec.Step
	Withheld      = patchspec.Withheld
)

// Values of State.
const (
	Failed           = patchspec.Failed
	Installed        = patchspec.Installed
	InstalledOther   = patchspec.InstalledOther
	InstalledRejects = patchspec.InstalledRejects
	Missing          = patchspec.Missing
	NotApplicable    = patchspec.NotApplicable
	PendingReboot    = patchspec.PendingReboot
)
