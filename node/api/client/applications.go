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

// What the door for applications is asked with (node/feature/apps).
const (
	applicationsSuffix = ".apps"
	applicationsAge    = "Fleet-Age"
)

// Granted reads the parameters below a path, or those of the names, that the fleet's
// grants give this host and the account of this process. Age is how old the values
// are when no voter answers.
func (l *Local) Granted(ctx context.Context, path string, names []string) (all []ssm.Parameter, age time.Duration, err error) {
	for _, name := range names {
		var one ssm.GetParameterResult
		if age, err = l.askDoor(ctx, "GetParameter", ssm.GetParameterRequest{Name: name, WithDecryption: true}, &one); err != nil {
			return nil, 0, err
		}
		all = append(all, one.Parameter)
	}
	if len(names) > 0 {
		return all, age, nil
	}
	req := ssm.GetParametersByPathRequest{Path: path, Recursive: true, WithDecryption: true}
	for {
		var some ssm.GetParametersByPathResult
		if age, err = l.askDoor(ctx, "GetParametersByPath", req, &some); err != nil {
			return nil, 0, err
		}
		all = append(all, some.Parameters...)
		if req.NextToken = some.NextToken; req.NextToken == "" {
			return all, age, nil
		}
	}
}

// doorKinds are the errors of the door that are more than a failure.
var doorKinds = map[string]fleet.Kind{
	"AccessDeniedException": fleet.Denied, "ParameterNotFound": fleet.NotFound, "ParameterVersionNotFound": fleet.NotFound,
	"ServiceUnavailable": fleet.NotLeader, "ValidationException": fleet.Invalid,
}

func (l *Local) askDoor(ctx context.Context, operation string, req, into any) (time.Duration, error) {
	body, err := json.Marshal(req)
	if err != nil {
		return 0, fmt.Errorf("encode: %w", err)
	}
	asked, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+LocalHost+"/", bytes.NewReader(body))
	if err != nil {
		return 0, fmt.Errorf("make request: %w", err)
	}
	asked.Header.Set("X-Amz-Target", "AmazonSSM."+operation)
	door := &http.Client{Timeout: 2 * localTimeout, Transport: socketTransport(l.socket + applicationsSuffix)}
	res, err := door.Do(asked)
	if err != nil {
		return 0, l.dialError(err)
	}
	defer res.Body.Close() //nolint:errcheck // nothing is written
	b, err := bounded.Read(res.Body, maxAnswer)
	if err != nil {
		return 0, fmt.Errorf("read response to %s: %w", l.socket, err)
	}
	if res.StatusCode != http.StatusOK {
		var said struct {
			Type    string `json:"__type"`
			Message string `json:"message"`
		}
		if err := json.Unmarshal(b, &said); err != nil {
			return 0, fmt.Errorf("response to %s: %w", l.socket, err)
		}
		return 0, fleet.CodeErrorf(doorKinds[said.Type], said.Type, "%s", said.Message)
	}
	seconds, _ := strconv.Atoi(res.Header.Get(applicationsAge)) // 0 without one
	return time.Duration(seconds) * time.Second, json.Unmarshal(b, into)
}
