package gateway

// Unlike SSM, the AWS services STS and EC2 use the "query protocol": a request is a form such as
// Action=GetCallerIdentity&Version=2011-06-15, and the response is XML.

import (
	"encoding/xml"
	"net/http"
	"net/url"
	"time"

	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmnodes"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/sigv4"
	"fleet/node/ssm"
)

// queryErrors maps SSM's error codes to those of STS and EC2.
var queryErrors = map[string]map[string]struct {
	status int
	code   string
}{
	"sts": {
		sigv4.Missing:        {403, "MissingAuthenticationToken"},
		sigv4.Incomplete:     {403, "IncompleteSignature"},
		sigv4.Invalid:        {403, "SignatureDoesNotMatch"},
		awserr.UnknownKey:    {403, "InvalidClientTokenId"},
		awsjson.AccessDenied: {403, "AccessDenied"},
	},
	"ec2": {
		sigv4.Invalid:        {401, "AuthFailure"},
		awserr.UnknownKey:    {401, "AuthFailure"},
		awsjson.AccessDenied: {403, "UnauthorizedOperation"},
		awsjson.Validation:   {400, "InvalidParameterValue"},
		"InvalidNextToken":   {400, "InvalidPaginationToken"},
		awsjson.Throttling:   {503, "RequestLimitExceeded"},
		awserr.DryRunPassed:  {412, awserr.DryRunPassed},
	},
}

type callerIdentity struct {
	XMLName   xml.Name `xml:"https://sts.amazonaws.com/doc/2011-06-15/ GetCallerIdentityResponse"`
	ARN       string   `xml:"GetCallerIdentityResult>Arn"`
	UserID    string   `xml:"GetCallerIdentityResult>UserId"`
	Account   string   `xml:"GetCallerIdentityResult>Account"`
	RequestID string   `xml:"ResponseMetadata>RequestId"`
}

// serveSTS answers the requests of STS and EC2, and rejects the others that do not use the JSON protocol.
func (s *Server) serveSTS(w http.ResponseWriter, r *http.Request) {
	// The signature names the service. Anything but EC2 is treated as STS, so that authenticate
	// rejects a malformed signature or another service.
	service, region := "sts", ""
	if signature, err := sigv4.Parse(r, time.Now()); err == nil && signature.Service == "ec2" {
		service, region = signature.Service, signature.Region
	}

	response, err := s.serveQuery(w, r, service, region)
	if err != nil {
		writeQueryError(w, r, service, err)
		return
	}
	writeXML(w, http.StatusOK, response)
}

// writeQueryError reports err in a form that the client can parse, even if it is the client of a
// service that the gateway lacks.
func writeQueryError(w http.ResponseWriter, r *http.Request, service string, err error) {
	code, message := awserr.Describe(err)
	if r.Header.Get("Content-Type") == "application/json" {
		awsjson.WriteError(w, code, message)
		return
	}

	status := awsjson.Status(code)
	if own, differs := queryErrors[service][code]; differs {
		status, code = own.status, own.code
	}

	// Clients of STS, EC2 and S3 each look for the error in different XML elements.
	writeXML(w, status, awserr.XMLResponse{
		Code: code, Message: message,
		EC2Code: code, EC2Message: message,
		S3Code: code, S3Message: message,
	})
}

func writeXML(w http.ResponseWriter, status int, response any) {
	w.Header().Set("Content-Type", "text/xml")
	w.WriteHeader(status)
	_ = xml.NewEncoder(w).Encode(response) // it fails only if the client has left
}

// serveQuery answers a request in the query protocol.
func (s *Server) serveQuery(w http.ResponseWriter, r *http.Request, service, region string) (any, error) {
	key, body, err := s.authenticate(w, r, service)
	if err != nil {
		return nil, err
	}
	form, err := url.ParseQuery(string(body))
	if err != nil {
		return nil, awsjson.Errorf("MalformedQueryString", "cannot parse the request: %v", err)
	}

	c := s.newCall(key, &call.Operation{Name: form.Get("Action")}, w.Header())
	c.API, err = key.Client(r.Context())
	if err != nil {
		return nil, err
	}
	form.Del("Action")
	form.Del("Version")
	if service == "ec2" {
		return ssmnodes.ServeEC2(r.Context(), c, region, form)
	}

	if c.Op.Name != "GetCallerIdentity" {
		return nil, awsjson.Errorf("InvalidAction", "fleet does not support the STS operation %.64q, only GetCallerIdentity", c.Op.Name)
	}
	name := c.API.Operator()
	response := callerIdentity{
		ARN:       shapes.OperatorARN(name),
		UserID:    string(name),
		Account:   ssm.Account,
		RequestID: w.Header().Get(requestIDHeader),
	}

	// The response comes from the gateway's memory, so confirm that the credential is still valid.
	return response, key.Check(r.Context())
}
