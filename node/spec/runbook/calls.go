package runbook

// DescribeEC2 is the only operation of the service ec2. All others are SSM's.
const DescribeEC2 = "DescribeInstances"

// Operations that other packages name.
const (
	PutParameter        = "PutParameter"
	DescribePatchStates = "DescribeInstancePatchStates"
)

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
