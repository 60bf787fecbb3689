package paramendpoint

// This file answers the HTTP requests of applications, in the JSON protocol of AWS SSM. Access
// depends on the local account that opened the connection, not on AWS credentials. A browser or proxy
// could lend its account to another user, so requests must look like those of an SDK.

import (
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"os/user"
	"strconv"
	"strings"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/awsjson"
)

// ServeHTTP answers one request.
func (e *Endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	answer, age, err := e.answer(r)
	if age > 0 {
		w.Header().Set(AgeHeader, strconv.Itoa(int(age.Seconds())))
	}

	var body []byte
	if err == nil {
		body, err = json.Marshal(answer)
	}

	if apiErr, ok := errors.AsType[*fleet.Error](err); ok && apiErr.Code != "" {
		awsjson.WriteError(w, apiErr.Code, apiErr.Message)
	} else if err != nil {
		awsjson.WriteError(w, awsjson.Internal, err.Error())
	} else {
		awsjson.Write(w, http.StatusOK, body)
	}
}

// answer runs the operation that a request names. age is that of the cached values if no voter is
// reachable. It can be set together with an error, because a denial can come from the cache too.
func (e *Endpoint) answer(r *http.Request) (_ any, age time.Duration, _ error) {
	who, _ := r.Context().Value(callerKey{}).(caller)
	if err := e.checkRequest(r, who); err != nil {
		return nil, 0, err
	}

	operation, _ := strings.CutPrefix(r.Header.Get("X-Amz-Target"), target)
	serve, known := operations[operation]
	if !known {
		return nil, 0, awsjson.Errorf("UnknownOperationException",
			"unsupported operation %.80q: this endpoint only reads parameters; set them with fleet param put", operation)
	}
	body, err := readBody(r.Body)
	if err != nil {
		return nil, 0, err
	}

	entry, age, err := e.read(r.Context(), allowCached)
	if err != nil {
		return nil, 0, awsjson.Errorf("ServiceUnavailable", "%v", err)
	}

	number := strconv.FormatUint(uint64(who.uid), 10)
	name := number
	if u, err := user.LookupId(number); err == nil {
		name = u.Username
	}
	v := &view{
		cacheEntry: entry,
		operation:  operation,
		account:    name,
		isCaller:   func(user string) bool { return e.isAccount(user, number, name) },
	}

	result, err := serve(v, body)
	if err == nil && operation != "DescribeParameters" { // that one returns no values
		e.noteReads(who, v.reads)
	}
	if apiErr, ok := errors.AsType[*fleet.Error](err); ok && apiErr.Code == awsjson.AccessDenied {
		apiErr.Message += e.noteDenial(age)
	}
	return result, age, err
}

// checkRequest rejects requests that an SDK on this host would not send.
func (e *Endpoint) checkRequest(r *http.Request, who caller) error {
	denied := func(format string, args ...any) error {
		return awsjson.Errorf("AccessDeniedException", format, args...)
	}
	if who.err != nil {
		return denied("cannot identify the calling account: %v", who.err)
	}
	for _, header := range []string{"Origin", "Referer", "Forwarded", "X-Forwarded-For", "X-Forwarded-Host", "X-Real-Ip", "Via"} {
		if r.Header.Get(header) != "" {
			return denied("requests from browsers and proxies are not allowed (%s)", header)
		}
	}

	switch {
	case r.Method != http.MethodPost || r.URL.Path != "/":
		return denied("only POST / is supported, as sent by the AWS SDKs")
	case !strings.HasPrefix(r.Header.Get("X-Amz-Target"), target):
		return denied("the request has no X-Amz-Target header for SSM")
	case who.local:
		return nil
	case !strings.HasPrefix(r.Header.Get("Authorization"), "AWS4-"):
		return denied("the request is not signed: any key works, for example AWS_ACCESS_KEY_ID=fleet AWS_SECRET_ACCESS_KEY=fleet")
	}

	_, port, _ := net.SplitHostPort(e.address)
	if r.Host != e.address && r.Host != "localhost:"+port {
		return denied("invalid Host header %.100q: expected %s", r.Host, e.address)
	}
	return nil
}
