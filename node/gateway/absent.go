package gateway

import (
	"slices"
	"strings"

	"fleet/node/gateway/model"
	"fleet/node/lib/awsjson"
)

// alternatives says what to use in place of the SSM operations that fleet lacks.
var alternatives = []struct {
	operations string // separated by spaces
	hint       string
}{
	{"CreateAssociationBatch", "call CreateAssociation for each entry"},
	{"UpdateAssociationStatus", "hosts report their own status; to run an association again, use StartAssociationsOnce"},
	{"DescribeInstanceProperties ListNodes", "use DescribeInstanceInformation"},
	{"ListNodesSummary GetOpsSummary", "use GetInventory with Aggregators, or: fleet query"},
	{"DescribeInventoryDeletions", "DeleteInventory waits for the deletion, and returns its result"},
	{"DescribePatchProperties", "use DescribeAvailablePatches"},
	{"UpdateManagedInstanceRole", "hosts have no IAM role; to let them read parameters, use: fleet param grant put"},
	{"GetResourcePolicies PutResourcePolicy DeleteResourcePolicy", "give access with a role: fleet role put"},
	{"StartAccessRequest GetAccessToken", "give temporary access with: fleet lease create"},
	{"StartChangeRequestExecution", "use StartAutomationExecution, with an aws:approve step in the runbook"},
	{"StartExecutionPreview GetExecutionPreview", "read the runbook's steps with GetDocument"},
	{"ListDocumentMetadataHistory UpdateDocumentMetadata", "documents have no reviews; for their history, use ListDocumentVersions"},
	{"UpdateResourceDataSync", "delete the sync, and create it again"},
	{
		"CreateOpsItem UpdateOpsItem DeleteOpsItem GetOpsItem DescribeOpsItems ListOpsItemEvents " +
			"AssociateOpsItemRelatedItem DisassociateOpsItemRelatedItem ListOpsItemRelatedItems",
		"fleet has no OpsCenter; send events to your ticket system with: fleet notify put",
	},
	{
		"CreateOpsMetadata UpdateOpsMetadata DeleteOpsMetadata GetOpsMetadata ListOpsMetadata",
		"fleet has no Application Manager; store the values with PutParameter",
	},
}

// unknownOperation returns the error for an X-Amz-Target that the gateway does not serve.
func unknownOperation(target string) error {
	name := strings.TrimPrefix(target, awsjson.TargetPrefix)
	if _, ofSSM := model.SSM().Operations[name]; !ofSSM {
		return awsjson.Errorf(awsjson.UnknownOperation, "unknown operation %.100q", target)
	}

	err := awsjson.Errorf(awsjson.UnknownOperation, "fleet does not support the operation %s", name)
	for _, alternative := range alternatives {
		if slices.Contains(strings.Fields(alternative.operations), name) {
			return err.WithHint("%s", alternative.hint)
		}
	}
	return err
}
