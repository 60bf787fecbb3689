// Package ssmpatching serves SSM's Patch Manager: baselines, patch groups and the results of scans. Scans
// and installations themselves are commands.
package ssmpatching

import (
	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/call"
)

const (
	baselineFields = "Name GlobalFilters ApprovalRules ApprovedPatches ApprovedPatchesComplianceLevel " +
		"RejectedPatches RejectedPatchesAction"
	inertBaselineFields = "Description " + baselineNonSecurityField + " " + baselineSourcesField + " " + baselineAvailableField
	unknownHostsNote    = "An [unknown](../patch/reports.md#unknown-hosts) host has the counts of its last scan, " +
		"with one failed patch if that scan was clean."
)

// A Service holds the download links of the patch snapshots that one gateway has issued.
type Service struct {
	Keys accesskey.Finder // a link works only while its access key is valid

	links linkTable
}

// Operations returns the operations that this package serves.
func (s *Service) Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "CreatePatchBaseline", Serve: call.Handle(createBaseline),
			Uses: baselineFields + " OperatingSystem ClientToken Tags", Inert: inertBaselineFields,
			Note: "Hosts install `ApprovedPatches` whether or not they are security updates, " +
				"and approval dates also apply to Debian and Ubuntu. " +
				"Hosts of `AMAZON_LINUX` and `MACOS` stay unknown, as do those whose baseline has a filter that can never match.",
		},
		{
			Name: "UpdatePatchBaseline", Serve: call.Handle(updateBaseline),
			Uses: baselineFields + " BaselineId Replace", Inert: inertBaselineFields,
			Note: "Any change except to the name creates a version. " +
				"Unless only the description changes, the baseline's hosts are unknown until their next scan.",
		},
		{Name: "DeletePatchBaseline", Serve: call.Handle(deleteBaseline), Uses: "BaselineId"},
		{Name: "GetPatchBaseline", Serve: call.Handle(getBaseline), Uses: "BaselineId", Note: "Returns the version that hosts use."},
		{
			Name: "DescribePatchBaselines", Serve: call.Handle(describeBaselines), Uses: "Filters",
			Note: "Predefined baselines have other IDs than in AWS: look them up by name.",
		},

		{Name: "RegisterDefaultPatchBaseline", Serve: call.Handle(registerDefaultBaseline), Uses: "BaselineId"},
		{Name: "GetDefaultPatchBaseline", Serve: call.Handle(getDefaultBaseline), Uses: "OperatingSystem"},
		{
			Name: "RegisterPatchBaselineForPatchGroup", Serve: call.Handle(registerPatchGroup), Uses: "BaselineId PatchGroup",
			Note: "Creates a version of the baseline. " +
				"The groups of a predefined baseline are stored in the baseline `" + baselineCopyPrefix + "NAME`.",
		},
		{Name: "DeregisterPatchBaselineForPatchGroup", Serve: call.Handle(deregisterPatchGroup), Uses: "BaselineId PatchGroup"},
		{Name: "GetPatchBaselineForPatchGroup", Serve: call.Handle(getBaselineForGroup), Uses: "PatchGroup OperatingSystem"},
		{Name: "DescribePatchGroups", Serve: call.Handle(describePatchGroups), Uses: "Filters"},

		{
			Name: "DescribeInstancePatchStates", Serve: call.Handle(describePatchStates), Uses: "InstanceIds",
			Note: unknownHostsNote + " A host that is non-compliant only for a reboot, restart or error counts it " +
				"as one patch that is pending a reboot or has failed.",
		},
		{
			Name: "DescribeInstancePatchStatesForPatchGroup", Serve: call.Handle(describeGroupPatchStates),
			Uses: "PatchGroup Filters", Note: unknownHostsNote,
		},
		{
			Name: "DescribePatchGroupState", Serve: call.Handle(describePatchGroupState), Uses: "PatchGroup",
			Note: unknownHostsNote + " A host that was never scanned counts in `Instances`, " +
				"`InstancesWithFailedPatches` and `InstancesWithOtherNonCompliantPatches`.",
		},
		{
			Name: "DescribeInstancePatches", Serve: call.Handle(describeInstancePatches), Uses: "InstanceId Filters",
			Note: "Compliant packages that have no update are not listed. " +
				"An unknown host has the patches of its last scan; without a finished scan, it is an error that gives the reason.",
		},

		{
			Name: "DescribeAvailablePatches", Serve: call.Handle(describeAvailablePatches), Uses: "Filters",
			Note: "Lists the updates that the last scans of your hosts found, not a vendor's catalog. " +
				"The filters `PATCH_SET`, `PRODUCT_FAMILY` and `BUGZILLA_ID` are rejected.",
		},
		{
			Name: "DescribeEffectivePatchesForPatchBaseline", Serve: call.Handle(describeEffectivePatches), Uses: "BaselineId",
			Note: "Lists the updates that the last scans of your hosts found with the baseline's current version, also on Linux. " +
				"Only pending patches have an `ApprovalDate`.",
		},
		{
			Name: "GetDeployablePatchSnapshotForInstance", Serve: call.Handle(s.getPatchSnapshot), Uses: "InstanceId", Inert: "SnapshotId",
			Note: "The URL serves the host's current baseline in the format of `GetPatchBaseline`, for up to 15 minutes.",
		},
	}
}
