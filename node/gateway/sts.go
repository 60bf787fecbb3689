package gateway

import (
	"encoding/xml"
	"net/http"
	"net/url"

	"fleet/node/fleet"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/sigv4"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
)

// stsCodes maps SSM error codes to their STS equivalents, all of which have HTTP status 403.
var stsCodes = map[string]string{
	sigv4.Missing: "MissingAuthenticationToken", sigv4.Incomplete: "IncompleteSignature", sigv4.Invalid: "SignatureDoesNotMatch",
	unknownKey: "InvalidClientTokenId", awsjson.AccessDenied: "AccessDenied",
}

type callerIdentity struct {
	XMLName   xml.Name `xml:"https://sts.amazonaws.com/doc/2011-06-15/ GetCallerIdentityResponse"`
	ARN       string   `xml:"GetCallerIdentityResult>Arn"`
	UserID    string   `xml:"GetCallerIdentityResult>UserId"`
	Account   string   `xml:"GetCallerIdentityResult>Account"`
	RequestID string   `xml:"ResponseMetadata>RequestId"`
}

// xmlError is an XML error response. It repeats the error code in the three places where STS,
// EC2 and S3 clients look for it.
type xmlError struct {
	XMLName    xml.Name `xml:"ErrorResponse"`
	Code       string   `xml:"Error>Code"`
	Message    string   `xml:"Error>Message"`
	EC2Code    string   `xml:"Errors>Error>Code"`
	EC2Message string   `xml:"Errors>Error>Message"`
	S3Code     string   `xml:"Code"`
	S3Message  string   `xml:"Message"`
}

// operatorARN returns the ARN that stands for an operator or lease.
func operatorARN(name fleet.OperatorName) string {
	return "arn:aws:iam::" + ssm.Account + ":user/" + string(name)
}

// serveSTS answers GetCallerIdentity, and rejects the other requests that do not use the JSON protocol.
func (s *Server) serveSTS(w http.ResponseWriter, r *http.Request) {
	name, err := s.identify(w, r)
	status := http.StatusOK
	var response any = callerIdentity{ARN: operatorARN(name), UserID: string(name), Account: ssm.Account, RequestID: w.Header().Get(requestIDHeader)}
	if err != nil {
		code, message := describeError(err)
		if r.Header.Get("Content-Type") == "application/json" {
			awsjson.WriteError(w, code, message)
			return
		}
		if status = awsjson.Status(code); stsCodes[code] != "" {
			status, code = http.StatusForbidden, stsCodes[code]
		}
		response = xmlError{Code: code, Message: message, EC2Code: code, EC2Message: message, S3Code: code, S3Message: message}
	}
	w.Header().Set("Content-Type", "text/xml")
	w.WriteHeader(status)
	_ = xml.NewEncoder(w).Encode(response) // it fails only if the client has left
}

func (s *Server) identify(w http.ResponseWriter, r *http.Request) (fleet.OperatorName, error) {
	key, body, err := s.authenticate(w, r, "sts")
	if err != nil {
		return "", err
	}
	if form, err := url.ParseQuery(string(body)); err != nil || form.Get("Action") != "GetCallerIdentity" {
		return "", awsjson.Errorf("InvalidAction", "fleet does not support the STS operation %.64q, only GetCallerIdentity", form.Get("Action"))
	}
	api, err := key.client(r.Context())
	if err != nil {
		return "", err
	}
	return api.Operator(), ops.GetCallerIdentity.Call(r.Context(), api, fleet.GetCallerIdentityRequest{}, nil)
}
