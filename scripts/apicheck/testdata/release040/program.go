// Package release040 uses the Go library with the type names of release 0.4.0.
package release040

import (
	"context"

	"fleet/node/api/client"
	"fleet/node/cluster/audit"
	"fleet/node/cluster/enrol"
	"fleet/node/cluster/metrics"
	"fleet/node/feature/events"
	"fleet/node/feature/filestore"
	"fleet/node/feature/inventory"
	"fleet/node/feature/patch"
	"fleet/node/feature/pkgshare"
	"fleet/node/feature/transfer"
	"fleet/node/feature/upgrade"
	"fleet/node/fleet"
	"fleet/node/operator/compliance"
	"fleet/node/operator/definitions"
	"fleet/node/operator/patching"
	"fleet/node/operator/query"
	"fleet/node/operator/rollout"
	"fleet/node/operator/setup"
	"fleet/node/operator/snapshots"
	"fleet/node/operator/voters"
	"fleet/node/spec/bind"
)

// These compile only if each old name is the very type that the library uses.
var (
	_ func(context.Context, *client.Client) bind.Store                                                     = definitions.Store
	_ func(context.Context, *client.Client) ([]inventory.Type, error)                                      = query.Tables
	_ func(inventory.Type) []inventory.Attribute                                                           = query.Columns
	_ func(*patch.Report) []patch.Patch                                                                    = patching.Offending
	_ func(*patch.Report, bool) []patch.Step                                                               = patching.Steps
	_ func(patch.Withheld) string                                                                          = patching.Withheld
	_ func(*compliance.Monitor) *metrics.Compliance                                                        = (*compliance.Monitor).Last
	_ func(*compliance.Monitor, context.Context, func(fleet.NodeID, *events.Finding)) error                = (*compliance.Monitor).Findings
	_ func(*voters.Change, context.Context, []string) (*enrol.VoterPlan, error)                            = (*voters.Change).PlanAdd
	_ func(*snapshots.Storing, *filestore.Manifest) error                                                  = (*snapshots.Storing).CheckSpace
	_ func(*snapshots.Storing, context.Context) []patch.Held                                               = (*snapshots.Storing).Held
	_ func(*snapshots.Storing, context.Context, fleet.NodeView, *patch.Request, patch.ExportOptions) error = (*snapshots.Storing).Create

	_ = rollout.Binaries{Order: upgrade.Order{Programs: []upgrade.Program{}}}
	_ = setup.Removal{Host: &enrol.Fleet{}}
	_ = filestore.Entry{File: pkgshare.File{}}
)

// The other types, and the values of the enumerations.
var (
	_ = []any{audit.ExportReport{}, metrics.RuleCount{}, transfer.Rules{}, new(filestore.File)}
	_ = []any{events.Account{}, events.PatchSummary{}}
	_ = []any{patch.AptList{}, patch.Description{}, patch.HostSystem{}, patch.RPMRepository{}, patch.Sources{}}
	_ = []any{patch.Change{}, patch.Plan{}, patch.Row{}, patch.SnapshotUsed{}}

	_ = []events.Status{events.Compliant, events.NonCompliant, events.Drifted, events.Failed, events.Unknown}
	_ = []inventory.Kind{inventory.Text, inventory.Digits, inventory.Moment}
	_ = []patch.State{
		patch.Installed, patch.InstalledOther, patch.InstalledRejects, patch.PendingReboot, patch.Missing, patch.Failed, patch.NotApplicable,
	}
)
