package runbook

// DescribeEC2 is the only operation of the service ec2. All others are SSM's.
const DescribeEC2 = "DescribeInstances"

// Operations that release 0.4.0 rejects.
const (
	PutParameter        = "PutParameter"
	DescribePatchStates = "DescribeInstancePatchStates"
)

// HasNewCalls reports whether a step calls an operation that release 0.4.0 rejects.
func (rb *Runbook) HasNewCalls() bool {
	for _, s := range rb.Steps {
		if api := s.Inputs["Api"]; api == PutParameter || api == DescribePatchStates {
			return true
		}
	}
	return false
}

// Reads lists the operations that a runbook can read with.
var Reads = []string{
	"DescribeInstanceInformation",
	DescribePatchStates,
	DescribeEC2,
	"GetAutomationExecution",
	"GetCalendarState",
	"GetCommandInvocation",
	"GetParameter",
	"GetParameters",
	"GetParametersByPath",
	"ListCommandInvocations",
	"ListCommands",
	"ListTagsForResource",
}

// MaxListed is how many hosts, parameters or invocations one read can return. Reads have no pages.
const MaxListed = 1000
