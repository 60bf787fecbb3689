package client

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/bounded"
	"fleet/node/ssm"
)

// Constants of the applications endpoint (see node/feature/paramendpoint).
const (
	applicationsSuffix = ".apps"
	applicationsAge    = "Fleet-Age"
)

// Granted reads parameters by path or by name, limited to those granted to this host and this
// process's account. If no voter is reachable, age is the age of the oldest cached value.
func (l *Local) Granted(ctx context.Context, path string, names []string) (all []ssm.Parameter, age time.Duration, err error) {
	for _, name := range names {
		req := ssm.GetParameterRequest{Name: name, WithDecryption: true}
		var one ssm.GetParameterResult
		valueAge, err := l.callApplications(ctx, "GetParameter", req, &one)
		if err != nil {
			return nil, 0, err
		}
		age = max(age, valueAge)
		all = append(all, one.Parameter)
	}
	if len(names) > 0 {
		return all, age, nil
	}

	req := ssm.GetParametersByPathRequest{Path: path, Recursive: true, WithDecryption: true}
	for {
		var page ssm.GetParametersByPathResult
		pageAge, err := l.callApplications(ctx, "GetParametersByPath", req, &page)
		if err != nil {
			return nil, 0, err
		}
		age = max(age, pageAge)
		all = append(all, page.Parameters...)
		if page.NextToken == "" {
			return all, age, nil
		}
		req.NextToken = page.NextToken
	}
}

// appErrorKinds maps the error types of the applications endpoint to error kinds.
var appErrorKinds = map[string]fleet.Kind{
	"AccessDeniedException":    fleet.Denied,
	"ParameterNotFound":        fleet.NotFound,
	"ParameterVersionNotFound": fleet.NotFound,
	"ServiceUnavailable":       fleet.NotLeader,
	"ValidationException":      fleet.Invalid,
}

// callApplications makes one request to the applications endpoint, and returns the age of the values.
func (l *Local) callApplications(ctx context.Context, operation string, req, into any) (time.Duration, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return 0, fmt.Errorf("encode: %w", err)
	}
	httpReq, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+LocalHost+"/", bytes.NewReader(body))
	if err != nil {
		return 0, fmt.Errorf("make request: %w", err)
	}
	httpReq.Header.Set("X-Amz-Target", "AmazonSSM."+operation)

	endpoint := &http.Client{Timeout: 2 * localTimeout, Transport: socketTransport(l.socket + applicationsSuffix)}
	res, err := endpoint.Do(httpReq)
	if err != nil {
		return 0, l.dialError(err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written
	b, err := bounded.Read(res.Body, MaxResponse)
	if err != nil {
		return 0, fmt.Errorf("read response from %s: %w", l.socket, err)
	}

	if res.StatusCode != http.StatusOK {
		var errBody struct {
			Type    string `json:"__type"`
			Message string `json:"message"`
		}
		if err := json.Unmarshal(b, &errBody); err != nil {
			return 0, fmt.Errorf("response from %s: %w", l.socket, err)
		}
		return 0, fleet.CodeErrorf(appErrorKinds[errBody.Type], errBody.Type, "%s", errBody.Message)
	}

	seconds, _ := strconv.Atoi(res.Header.Get(applicationsAge)) // 0 if the header is missing
	return time.Duration(seconds) * time.Second, json.Unmarshal(b, into)
}
