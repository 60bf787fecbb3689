package remoterun

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
)

// endedCommand responds to a watch with the end of the command.
type endedCommand struct{}

func (endedCommand) RoundTrip(*http.Request) (*http.Response, error) {
	const event = "event: event\ndata: {\"Command\":{\"Ended\":true}}\n\n"
	return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(event))}, nil
}

func TestFailedStepKeepsStdoutPiped(t *testing.T) {
	env := &cmdenv.Env{Err: io.Discard, ErrTTY: true}
	steps := newStepLog(env, &cli.Context{Context: t.Context()}, client.InProcess(endedCommand{}))
	steps.printFailedOutput(&fleet.StepView{})
	if env.OutTTY {
		t.Error("piped stdout is now treated as a terminal")
	}
}
