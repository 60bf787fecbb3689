package ssm

// SSM error codes that fleet returns.
const (
	InvalidInstanceId                     = "InvalidInstanceId"
	InvalidCommandId                      = "InvalidCommandId"
	InvalidPluginName                     = "InvalidPluginName"
	InvalidResourceId                     = "InvalidResourceId"
	InvalidResourceType                   = "InvalidResourceType"
	InvalidActivationId                   = "InvalidActivationId"
	InvalidFilter                         = "InvalidFilter"
	InvalidFilterKey                      = "InvalidFilterKey"
	InvalidFilterValue                    = "InvalidFilterValue"
	InvalidNextToken                      = "InvalidNextToken"
	InvalidInstanceInformationFilterValue = "InvalidInstanceInformationFilterValue"
	InvocationDoesNotExist                = "InvocationDoesNotExist"
	InternalServerError                   = "InternalServerError"
	ValidationException                   = "ValidationException"
)
