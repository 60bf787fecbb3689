package enroll

import (
	"context"
	"fmt"
	"strings"

	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
)

func newTestCommand() (*run.Command, error) {
	return run.Shell(run.Script{Text: "true"}, run.Options{Comment: "test by fleet enroll"})
}

// runTestCommand shows that the hosts can be managed: it runs a command through the fleet, not ssh.
func (e *enrollment) runTestCommand(ctx context.Context) error {
	const step = "running a test command on"

	hosts := e.remaining()
	if len(hosts) == 0 {
		return nil
	}
	var selector targets.Selector
	for _, h := range hosts {
		selector.Sets = append(selector.Sets, string(h.facts.Node))
	}

	command, err := newTestCommand()
	if err != nil {
		return err
	}
	e.Observer.Progress(step, 0, len(hosts))
	results, err := command.Run(ctx, e.api, selector)
	if err != nil {
		return fmt.Errorf("the hosts are enrolled, but were not tested: %w", err)
	}

	for _, h := range hosts {
		h.Err = testError(h.facts.Node, results)
		h.tested = true
	}
	return nil
}

// testError returns nil only if the results show a success on the host.
func testError(id fleet.NodeID, results []fleet.InvocationEvent) error {
	outcome := "no result"
	for _, result := range results {
		if result.InstanceId != id {
			continue
		}
		if result.StatusDetails == fleet.Success.Details() {
			return nil
		}
		outcome = strings.TrimSpace(result.StatusDetails + " " + fleet.PlainReason(result.Reason))
	}
	return fleet.Errorf(fleet.Unavailable, "it is enrolled, but the test command failed: %s", outcome).
		WithHint("run fleet doctor on the host")
}
