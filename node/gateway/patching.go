package gateway

const (
	baselineFields = "Name GlobalFilters ApprovalRules ApprovedPatches ApprovedPatchesComplianceLevel " +
		"RejectedPatches RejectedPatchesAction"
	inertBaselineFields = "Description " + baselineNonSecurityField + " " + baselineSourcesField + " " + baselineAvailableField
	unknownHostsNote    = "An [unknown](../patch/reports.md#unknown-hosts) host has the counts of its last scan, with one failed patch if that scan was clean."
)

func patchOperations() []operation {
	return []operation{
		{
			Name: "CreatePatchBaseline", Serve: handle((*call).createBaseline),
			Uses: baselineFields + " OperatingSystem ClientToken Tags", Inert: inertBaselineFields,
			Note: "Hosts install `ApprovedPatches` whether or not they are security updates, and approval dates also apply to Debian and Ubuntu. " +
				"Hosts of `AMAZON_LINUX` and `MACOS` stay unknown, as do those whose baseline has a filter that can never match.",
		},
		{
			Name: "UpdatePatchBaseline", Serve: handle((*call).updateBaseline),
			Uses: baselineFields + " BaselineId Replace", Inert: inertBaselineFields,
			Note: "Any change except to the name creates a version. Unless only the description changes, the baseline's hosts are unknown until their next scan.",
		},
		{Name: "DeletePatchBaseline", Serve: handle((*call).deleteBaseline), Uses: "BaselineId"},
		{Name: "GetPatchBaseline", Serve: handle((*call).getBaseline), Uses: "BaselineId", Note: "Returns the version that hosts use."},
		{
			Name: "DescribePatchBaselines", Serve: handle((*call).describeBaselines), Uses: "Filters",
			Note: "Predefined baselines have other IDs than in AWS: look them up by name.",
		},

		{Name: "RegisterDefaultPatchBaseline", Serve: handle((*call).registerDefaultBaseline), Uses: "BaselineId"},
		{Name: "GetDefaultPatchBaseline", Serve: handle((*call).getDefaultBaseline), Uses: "OperatingSystem"},
		{
			Name: "RegisterPatchBaselineForPatchGroup", Serve: handle((*call).registerPatchGroup), Uses: "BaselineId PatchGroup",
			Note: "Creates a version of the baseline. The groups of a predefined baseline are stored in the baseline `" + baselineCopyPrefix + "NAME`.",
		},
		{Name: "DeregisterPatchBaselineForPatchGroup", Serve: handle((*call).deregisterPatchGroup), Uses: "BaselineId PatchGroup"},
		{Name: "GetPatchBaselineForPatchGroup", Serve: handle((*call).getBaselineForGroup), Uses: "PatchGroup OperatingSystem"},
		{Name: "DescribePatchGroups", Serve: handle((*call).describePatchGroups), Uses: "Filters"},

		{
			Name: "DescribeInstancePatchStates", Serve: handle((*call).describePatchStates), Uses: "InstanceIds",
			Note: unknownHostsNote + " A host that is non-compliant only for a reboot, restart or error counts it as one patch that is pending a reboot or has failed.",
		},
		{
			Name: "DescribeInstancePatchStatesForPatchGroup", Serve: handle((*call).describeGroupPatchStates),
			Uses: "PatchGroup Filters", Note: unknownHostsNote,
		},
		{
			Name: "DescribePatchGroupState", Serve: handle((*call).describePatchGroupState), Uses: "PatchGroup",
			Note: unknownHostsNote + " A host that was never scanned counts in `Instances`, `InstancesWithFailedPatches` and `InstancesWithOtherNonCompliantPatches`.",
		},
		{
			Name: "DescribeInstancePatches", Serve: handle((*call).describeInstancePatches), Uses: "InstanceId Filters",
			Note: "Compliant packages that have no update are not listed. An unknown host has the patches of its last scan; without a finished scan, it is an error that gives the reason.",
		},

		{
			Name: "DescribeAvailablePatches", Serve: handle((*call).describeAvailablePatches), Uses: "Filters",
			Note: "Lists the updates that the last scans of your hosts found, not a vendor's catalog. The filters `PATCH_SET`, `PRODUCT_FAMILY` and `BUGZILLA_ID` are rejected.",
		},
		{
			Name: "DescribeEffectivePatchesForPatchBaseline", Serve: handle((*call).describeEffectivePatches), Uses: "BaselineId",
			Note: "Lists the updates that the last scans of your hosts found with the baseline's current version, also on Linux. Only pending patches have an `ApprovalDate`.",
		},
		{
			Name: "GetDeployablePatchSnapshotForInstance", Serve: handle((*call).getPatchSnapshot), Uses: "InstanceId", Inert: "SnapshotId",
			Note: "The URL serves the host's current baseline in the format of `GetPatchBaseline`, for up to 15 minutes.",
		},
	}
}
