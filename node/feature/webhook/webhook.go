// Package webhook implements the action of Fleet-Webhook, with which a host calls a webhook for
// the runbook action aws:invokeWebhook. Voters cannot make the call, because each would repeat it.
//
// The URL and the headers are credentials, so they stay out of the output, errors and logs.
package webhook

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"

	"fleet/node/command/runcmd"
	"fleet/node/document"
	"fleet/node/feature/sinks"
	"fleet/node/fleet"
)

// maxResponse is how many bytes of a response are printed. Even if JSON escapes each of them,
// they fit in a runbook's value.
const maxResponse = 4000

// Plugins returns the action.
func Plugins() runcmd.Plugins { return runcmd.Plugins{document.ActionWebhook: plugin{}} }

type plugin struct{}

// result has the outputs of aws:invokeWebhook.
type result struct {
	ResponseCode int    `json:"ResponseCode"`
	Response     string `json:"Response"`
}

// Run implements runcmd.Plugin.
func (plugin) Run(ctx context.Context, t *runcmd.Task) runcmd.Outcome {
	timeout, err := t.Step.Timeout()
	if err != nil {
		return runcmd.Outcome{State: fleet.Failed, Code: -1, Reason: err.Error()}
	}
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	switch err := call(limited, t); {
	case err == nil:
		return runcmd.Outcome{State: fleet.Success}
	case ctx.Err() != nil:
		return runcmd.StoppedOutcome(ctx, -1)
	case limited.Err() != nil:
		reason := fmt.Sprintf("the webhook did not answer within %s; it may have received the request", timeout)
		return runcmd.Outcome{State: fleet.ExecutionTimedOut, Code: -1, Reason: reason}
	default:
		fmt.Fprintln(t.Stderr, err)
		return runcmd.Outcome{State: fleet.Failed, Code: 1, Reason: err.Error()}
	}
}

func call(ctx context.Context, t *runcmd.Task) error {
	if !t.Account.Own { // the agent would connect with its own permissions
		return fmt.Errorf("%s cannot run as another user", t.Step.Action)
	}

	in, body, err := inputs(ctx, t)
	if err != nil {
		return err
	}
	if in.header.Get("Content-Type") == "" {
		in.header.Set("Content-Type", contentType(body))
	}

	status, response, err := sinks.Call(ctx, in.url, in.header, body, maxResponse)
	if err != nil {
		return fmt.Errorf("call the webhook: %w", err)
	}

	out := json.NewEncoder(t.Stdout)
	out.SetEscapeHTML(false)
	if err := out.Encode(result{status, response}); err != nil {
		return err
	}
	if status/100 == 2 {
		return nil
	}

	text := strings.TrimSpace(fmt.Sprintf("the webhook answered %d %s", status, http.StatusText(status)))
	if status/100 == 3 {
		text += ": redirects are not followed; store the final URL"
	}
	return errors.New(text)
}

func inputs(ctx context.Context, t *runcmd.Task) (*integration, []byte, error) {
	for _, name := range slices.Sorted(maps.Keys(t.Step.Inputs)) {
		if name == "timeoutSeconds" {
			continue
		}
		known := name == "integration" || name == "bodyBase64"
		_, isText := t.Step.Inputs[name].(string)
		if !known || !isText {
			return nil, nil, fmt.Errorf("invalid input %.64q: %s expects the string inputs integration and bodyBase64", name, t.Step.Action)
		}
	}

	encoded, _ := t.Step.Inputs["bodyBase64"].(string)
	encoded = strings.Join(strings.Fields(encoded), "") // it can be wrapped across lines
	body, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(encoded, "="))
	if err != nil {
		return nil, nil, errors.New("bodyBase64 is not valid base64")
	}

	text, _ := t.Step.Inputs["integration"].(string)
	if text, _, err = t.OpenSecrets(ctx, text); err != nil {
		return nil, nil, err
	}
	in, err := parseIntegration(text)
	if err != nil {
		return nil, nil, fmt.Errorf("invalid integration: %w", err)
	}

	if len(body) == 0 {
		body = in.payload
	}
	return in, body, nil
}

func contentType(body []byte) string {
	if json.Valid(body) {
		return "application/json"
	}
	return "text/plain; charset=utf-8"
}
