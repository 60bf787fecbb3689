package remoterun

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/cli/cmdenv"
	"fleet/node/fleet"
	"fleet/node/operator/run"
	"fleet/node/ssm"
)

// This file follows a command that runs on remote hosts, and prints their results. The voters drive
// the command, and the client only watches a stream of events. If the client detaches (stops
// watching), the command continues, and "fleet command attach" can follow it again.

// send sends a command and follows it, unless --detach is given.
func send(env *cmdenv.Env, c *cli.Context, api *client.Client, command *run.Command) error {
	_, err := sendForAnswers(env, c, api, command)
	return err
}

// sendForAnswers is like send, but also returns the results. They are nil unless it has followed the command.
func sendForAnswers(env *cmdenv.Env, c *cli.Context, api *client.Client, command *run.Command) (*Answers, error) {
	sent, err := command.Send(c.Context, api)
	if err != nil {
		return nil, err
	}

	if Opt.Detach.Get(c) {
		return nil, env.Print(c, cmdenv.Result{
			Value: ssm.SendCommandResult{Command: sent},
			Names: []string{sent.CommandId},
			Table: func(w io.Writer) {
				fmt.Fprintln(w, sent.CommandId)
				fmt.Fprintf(env.Err, "wait for the results: fleet command attach %s\n", sent.CommandId)
			},
		})
	}

	a := NewAnswers(fleet.CommandID(sent.CommandId))
	a.sent = true
	a.Offline = command.Offline()
	a.expectHosts(command.Nodes)

	a.expectReboot(sent.DocumentName, command.Parameters())
	if a.Reboot == run.ManagedReboot && !cmdenv.Opt.Quiet.Get(c) {
		env.Say("rebooting; if you lose this terminal: fleet command attach " + sent.CommandId)
	}
	return a, Follow(env, c, api, a)
}

// Attach follows a command that was sent earlier.
func Attach(env *cmdenv.Env, c *cli.Context, api *client.Client, id fleet.CommandID) error {
	cmd, err := run.Get(c.Context, api, id)
	if err != nil {
		return err
	}
	if err := checkQuiet(env, c, cmd.TargetCount); err != nil {
		return err
	}

	a := NewAnswers(id)
	a.expectReboot(cmd.DocumentName, cmd.Parameters)
	err = Follow(env, c, api, a)

	// Follow has named the hosts whose output is hidden, and counts that output as incomplete.
	ended := errors.Is(err, cmdenv.ExitError(cmdenv.ExitPart)) || errors.Is(err, cmdenv.ExitError(cmdenv.ExitSome))
	if ended && slices.ContainsFunc(a.Sorted(), func(i fleet.InvocationEvent) bool { return i.OutputHidden }) {
		return cmdenv.ExitError(cmdenv.ExitNotAllowed)
	}
	return err
}

const (
	// tick is the interval at which progress is redrawn while no events arrive.
	tick = 500 * time.Millisecond
	// minRedrawInterval limits the redraw rate, because listing the pending hosts is slow when
	// there are many.
	minRedrawInterval = 100 * time.Millisecond
)

// viewer displays the results of one command.
//
// Several goroutines share it. The watch receives events from a voter and prints results. await
// redraws the progress and handles Ctrl-C. Background checks find out why hosts have not answered
// (see offline.go). When all of them have stopped, finish prints the rest without the lock.
type viewer struct {
	env *cmdenv.Env
	c   *cli.Context
	api *client.Client
	raw bool // do not escape output

	table  bool // the output form is the default one, and not JSON, YAML or names
	quiet  bool // print nothing for hosts that succeed
	stream bool // print each result as its host finishes

	// mayUnfold is set if the results go to a terminal in the default layout; see errUnfold.
	mayUnfold bool

	screen         sync.Mutex // guards the fields below, and all output until the watch ends
	a              *Answers
	progress       *Progress
	live           *liveOutput // nil unless output is printed as it is written
	lastEvent      time.Time   // when the last event arrived
	lastCheck      time.Time   // fleet time of the last check for offline hosts
	resultsAtCheck int         // number of results at that check
	offlineNames   string      // offline hosts last reported to the user
	waitReported   bool        // a host's reason for waiting has been printed
	offlineCount   int         // number of offline hosts that are still pending
	offlineAt      time.Time   // fleet time at which they were offline
	checks         sync.WaitGroup
}

// Follow waits for a command's results and prints them. If the wait ends early, it prints the
// results so far.
func Follow(env *cmdenv.Env, c *cli.Context, api *client.Client, a *Answers) error {
	v := &viewer{
		env:    env,
		c:      c,
		api:    api,
		a:      a,
		raw:    Opt.Raw.Get(c) && !env.OutTTY,
		table:  cmdenv.Opt.Output.Get(c) == cmdenv.FormTable,
		stream: Opt.NoFold.Get(c),
		quiet:  cmdenv.Opt.Quiet.Get(c),
	}
	rebooting := a.Reboot == run.ManagedReboot
	if rebooting && !Opt.Diff.Get(c) {
		v.stream = true // hosts finish minutes apart
	}

	v.mayUnfold = env.OutTTY && v.table && !v.quiet && !v.stream && !Opt.Diff.Get(c)

	began := env.Now()
	v.progress = newProgress(env, v.table && !v.quiet, began)

	// Output normally arrives with each host's result. With --live, it is streamed instead. The
	// progress display and unfolding need only the newest output of each running host.
	req := fleet.WatchCommandRequest{CommandId: a.Command, Output: true}
	if Opt.Live.Get(c) {
		v.live = newLiveOutput(env.Out, v.raw, &a.altered)
		req.Live = &fleet.LiveOutput{}
		req.Output = false
	} else if v.progress.enabled() || v.mayUnfold {
		req.Live = &fleet.LiveOutput{Newest: true}
	}

	// Results have only the start of a long output. A script that reads them needs all of it.
	if !env.OutTTY || !v.table {
		a.fetchFull = v.fetchFull
	}

	err := v.collect(req, rebooting)
	return v.finish(began, err)
}

// collect watches the command until it ends or the wait is abandoned. When it returns, no
// background check writes to the screen any more.
func (v *viewer) collect(req fleet.WatchCommandRequest, rebooting bool) error {
	// Detach from the command's context, because Ctrl-C prompts before it stops the watch.
	ctx, stop := context.WithCancelCause(context.WithoutCancel(v.c.Context))
	defer stop(nil)

	switch {
	case v.quiet:
		// --quiet prints no reasons for waiting.
	case rebooting:
		v.waitReported = true // explainReboot reports every reason
		v.checks.Go(func() { v.explainReboot(ctx) })
	default:
		v.checks.Go(func() { v.explainWait(ctx) })
		stopExplaining := v.explainUnreached(ctx)
		defer stopExplaining()
	}

	ended := make(chan error, 1)
	go func() {
		err := v.watch(ctx, req)
		if errors.Is(err, errUnfold) {
			err = v.watch(ctx, fleet.WatchCommandRequest{CommandId: req.CommandId, Live: &fleet.LiveOutput{}})
		}
		ended <- err
	}()

	err := v.await(ctx, ended, stop)
	stop(nil) // ends the background checks
	v.checks.Wait()
	return err
}
