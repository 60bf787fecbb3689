// Package ssmpatching serves SSM's Patch Manager: baselines, patch groups and the results of scans. Scans
// and installations themselves are commands.
package ssmpatching

import (
	"fleet/node/gateway/accesskey"
	"fleet/node/gateway/call"
)

const unknownHostsNote = "An [unknown](patch.md#unknown-hosts) host has the counts of its last scan, " +
	"with one failed patch if that scan was clean."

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
			Note: "Hosts install `ApprovedPatches` whether or not they are security updates, " +
				"and approval dates also apply to Debian and Ubuntu. " +
				"Hosts of `AMAZON_LINUX` and `MACOS` stay unknown, as do those whose baseline has a filter that can never match.",
		},
		{
			Name: "UpdatePatchBaseline", Serve: call.Handle(updateBaseline),
			Note: "Any change except to the name creates a version. " +
				"Unless only the description changes, the baseline's hosts are unknown until their next scan.",
		},
		{Name: "DeletePatchBaseline", Serve: call.Handle(deleteBaseline)},
		{Name: "GetPatchBaseline", Serve: call.Handle(getBaseline), Note: "Returns the version that hosts use."},
		{
			Name: "DescribePatchBaselines", Serve: call.Handle(describeBaselines),
			Note: "Predefined baselines have other IDs than in AWS: look them up by name.",
		},

		{Name: "RegisterDefaultPatchBaseline", Serve: call.Handle(registerDefaultBaseline)},
		{Name: "GetDefaultPatchBaseline", Serve: call.Handle(getDefaultBaseline)},
		{
			Name: "RegisterPatchBaselineForPatchGroup", Serve: call.Handle(registerPatchGroup),
			Note: "Creates a version of the baseline. " +
				"The groups of a predefined baseline are stored in the baseline `" + baselineCopyPrefix + "NAME`.",
		},
		{Name: "DeregisterPatchBaselineForPatchGroup", Serve: call.Handle(deregisterPatchGroup)},
		{Name: "GetPatchBaselineForPatchGroup", Serve: call.Handle(getBaselineForGroup)},
		{Name: "DescribePatchGroups", Serve: call.Handle(describePatchGroups)},

		{
			Name: "DescribeInstancePatchStates", Serve: call.Handle(describePatchStates),
			Note: unknownHostsNote + " A host that is non-compliant only for a reboot, restart or error counts it " +
				"as one patch that is pending a reboot or has failed.",
		},
		{
			Name: "DescribeInstancePatchStatesForPatchGroup", Serve: call.Handle(describeGroupPatchStates), Note: unknownHostsNote,
		},
		{
			Name: "DescribePatchGroupState", Serve: call.Handle(describePatchGroupState),
			Note: unknownHostsNote + " A host that was never scanned counts in `Instances`, " +
				"`InstancesWithFailedPatches` and `InstancesWithOtherNonCompliantPatches`.",
		},
		{
			Name: "DescribeInstancePatches", Serve: call.Handle(describeInstancePatches),
			Note: "Compliant packages that have no update are not listed. " +
				"An unknown host has the patches of its last scan; without a finished scan, it is an error that gives the reason.",
		},

		{
			Name: "DescribeAvailablePatches", Serve: call.Handle(describeAvailablePatches),
			Note: "Lists the updates that the last scans of your hosts found, not a vendor's catalog. " +
				"The filters `PATCH_SET`, `PRODUCT_FAMILY` and `BUGZILLA_ID` are rejected.",
		},
		{
			Name: "DescribeEffectivePatchesForPatchBaseline", Serve: call.Handle(describeEffectivePatches),
			Note: "Lists the updates that the last scans of your hosts found with the baseline's current version, also on Linux. " +
				"Only pending patches have an `ApprovalDate`.",
		},
		{
			Name: "GetDeployablePatchSnapshotForInstance", Serve: call.Handle(s.getPatchSnapshot),
			Note: "The URL serves the host's current baseline in the format of `GetPatchBaseline`, for up to 15 minutes.",
		},
	}
}
