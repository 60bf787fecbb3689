package patch

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"fleet/node/fleet"
	"fleet/node/lib/private"
	"fleet/node/lib/rmtree"
	"fleet/node/lib/sleep"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/system/pkgtool"
)

// Before a host leaves service, it asks the leader; see package downtime. The worker has no
// connection and can outlive the agent, so the two exchange files in the command's directory.

const (
	questionFile = "patch.question"
	answerFile   = "patch.answer"

	permitPoll        = 200 * time.Millisecond
	permitRetry       = 2 * time.Second
	permitCallTimeout = 10 * time.Second
)

// newPermitRequester returns the function with which the worker asks for the leader's permission, by
// exchanging files with the agent in dir.
func newPermitRequester(dir string) func(context.Context, rpc.PatchBeginRequest) (rpc.PatchBeginResponse, error) {
	return func(ctx context.Context, req rpc.PatchBeginRequest) (resp rpc.PatchBeginResponse, _ error) {
		// The agent forwards the question only while there is no answer.
		answer := filepath.Join(dir, answerFile)
		removeErr := rmtree.All(answer)
		writeErr := private.Replace(filepath.Join(dir, questionFile), wire.MustMarshal(&req), 0o600)
		if err := errors.Join(removeErr, writeErr); err != nil {
			return resp, err
		}

		for sleep.For(ctx, permitPoll) {
			if b := pkgtool.ReadSmall(answer); len(b) > 0 {
				return resp, wire.Unmarshal(b, &resp)
			}
		}
		return resp, context.Cause(ctx)
	}
}

// awaitPermit returns the seconds for which the leader wants the services watched. It leaves half
// of the timeout for the installation. trials is what needs a canary besides the plan's versions.
func (w *worker) awaitPermit(ctx context.Context, drains bool, trials []string) (watch int, _ error) {
	if w.agent.permitted == nil {
		return 0, nil
	}

	req := rpc.PatchBeginRequest{Command: fleet.CommandID(w.order.Command), Drains: drains}
	for _, s := range w.report.Plan.Steps {
		if s.To != "" {
			req.Packages = append(req.Packages, s.Target().Line())
		}
	}
	req.Packages = append(req.Packages, trials...)

	began := time.Now()
	lastWait := ""
	for {
		resp, err := w.agent.permitted(ctx, req)
		switch {
		case err != nil:
			return 0, err
		case resp.Stop != "":
			return 0, errors.New(resp.Stop)
		case resp.Wait == "":
			return min(resp.Watch, maxWatch), nil
		case time.Since(began) > w.order.Timeout/2:
			return 0, fmt.Errorf("half of the timeout passed while waiting for %s", resp.Wait)
		case resp.Wait != lastWait:
			lastWait = resp.Wait
			fmt.Fprintln(w.tools.Log, "waiting for", lastWait)
		}

		if !sleep.For(ctx, permitRetry) {
			return 0, context.Cause(ctx)
		}
		req.Waited = int64(time.Since(began))
	}
}

// relayPermits runs in the agent until ctx is done. It forwards the worker's requests in dir
// to the leader, and writes back the responses.
func (p *Part) relayPermits(ctx context.Context, dir string) {
	question := filepath.Join(dir, questionFile)
	answer := filepath.Join(dir, answerFile)
	for sleep.For(ctx, permitPoll) {
		p.drains.Notice() // the worker takes and ends holds by itself
		if len(pkgtool.ReadSmall(answer)) > 0 {
			continue // the worker removes it to ask again
		}
		var req rpc.PatchBeginRequest
		if err := wire.Unmarshal(pkgtool.ReadSmall(question), &req); err != nil {
			continue // the worker has not asked yet
		}

		resp, err := rpc.CallAnyVoter(ctx, rpc.MethodPatchBegin, p.host.RPC(), p.host.Voters(), permitCallTimeout, &req)
		switch {
		case err == nil:
		case fleet.KindOf(err) == fleet.Denied:
			resp = &rpc.PatchBeginResponse{Stop: err.Error()}
		default:
			resp = &rpc.PatchBeginResponse{Wait: "the leader: " + err.Error()}
		}

		if err := private.Replace(answer, wire.MustMarshal(resp), 0o600); err != nil {
			p.host.Log("patch").Warn("failed to pass the leader's response to the patch worker", "err", err)
			sleep.For(ctx, permitRetry)
		}
	}
}
