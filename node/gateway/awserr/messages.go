package awserr

// AWS's wording of errors, which scripts match.

import (
	"encoding/xml"
	"errors"
	"fmt"
	"maps"
	"strings"

	"fleet/node/fleet"
	"fleet/node/gateway/shapes"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/lazyregexp"
	"fleet/node/ssm"
)

// An awsMessage applies to an error code. {FIELD} stands for a field of the request, and the
// message is skipped if the request lacks it.
type awsMessage struct {
	text      string
	operation string // empty for all
	missing   bool   // only if something does not exist: the code also has other causes
}

// awsMessages has only wording that is known from AWS's manual, reports of its users or moto.
var awsMessages = map[string]awsMessage{
	awsjson.AccessDenied:    {text: "User: {caller} is not authorized to perform: ssm:{operation}"},
	awsjson.Throttling:      {text: "Rate exceeded"},
	UnknownKey:              {text: "The security token included in the request is invalid."},
	ssm.InvalidInstanceId:   {text: "Instances not in a valid state for account", operation: "SendCommand"},
	ssm.InvalidResourceId:   {text: "Invalid Resource Id"},
	ssm.InvalidResourceType: {text: "Invalid Resource Type"},
	TargetNotConnected:      {text: "{Target} is not connected."},

	"ParameterAlreadyExists":            {text: "The parameter already exists. To overwrite this value, set the overwrite option in the request to true."},
	"ParameterNotFound":                 {text: "Parameter {Name} not found."},
	"ParameterPatternMismatchException": {text: "Parameter value, cannot be validated against allowedPattern: {AllowedPattern}"},
	"ParameterVersionNotFound":          {text: "Systems Manager could not find version {ParameterVersion} of {Name}. Verify the version and try again."},

	"DocumentAlreadyExists":        {text: "Document with same name {Name} already exists"},
	"DuplicateDocumentContent":     {text: "The content of the association document matches another document. Change the content of the document and try again."},
	"DuplicateDocumentVersionName": {text: "The specified version name is a duplicate."},
	"InvalidDocument":              {text: "The specified document does not exist.", missing: true},
	"InvalidDocumentVersion":       {text: "The document version is not valid or does not exist."},
}

// A callError is an error with the request that caused it.
type callError struct {
	error
	operation string
	caller    fleet.OperatorName
	fields    map[string]any
}

// WithRequest attaches a request to its error, because AWS's messages quote parts of it.
func WithRequest(err error, operation string, caller fleet.OperatorName, fields map[string]any) error {
	return callError{error: err, operation: operation, caller: caller, fields: fields}
}

func (e callError) Unwrap() error { return e.error }

var messageField = lazyregexp.New(`\{\w+\}`)

// awsMessageOf returns AWS's message for an error with a code, or "" if none is known.
func awsMessageOf(code string, err error) string {
	values := map[string]any{}
	if e, ok := errors.AsType[callError](err); ok {
		maps.Copy(values, e.fields)
		values["operation"] = e.operation
		values["caller"] = shapes.OperatorARN(e.caller)
	}

	m := awsMessages[code]
	if m.operation != "" && m.operation != values["operation"] {
		return ""
	}
	if m.missing && KindOf(err) != fleet.NotFound {
		return ""
	}

	complete := true
	text := messageField.ReplaceAllStringFunc(m.text, func(field string) string {
		value := values[strings.Trim(field, "{}")]
		if value == nil {
			complete = false
		}
		return fmt.Sprint(value)
	})
	if !complete {
		return ""
	}
	return text
}

// XMLResponse is an XML error response. It repeats the error code in the three places where STS,
// EC2 and S3 clients look for it.
type XMLResponse struct {
	XMLName    xml.Name `xml:"ErrorResponse"`
	Code       string   `xml:"Error>Code"`
	Message    string   `xml:"Error>Message"`
	EC2Code    string   `xml:"Errors>Error>Code"`
	EC2Message string   `xml:"Errors>Error>Message"`
	S3Code     string   `xml:"Code"`
	S3Message  string   `xml:"Message"`
}
