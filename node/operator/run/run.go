// Package run builds, sends and follows commands. Front ends never build a command
// request themselves: they create a Command, bind it to hosts and send it.
package run

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"fleet/node/api/client"
	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/lib/shorten"
	"fleet/node/lib/sleep"
	"fleet/node/operator"
	"fleet/node/operator/definitions"
	"fleet/node/operator/targets"
	"fleet/node/spec/commandbuild"
	"fleet/node/spec/patchspec"
	"fleet/node/spec/policy"
	"fleet/node/spec/unsealed"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Limits of Options.DeliverWithin.
const (
	DefaultDelivery = time.Minute
	MinDelivery     = entry.MinDeliverySeconds * time.Second
)

// Options apply to every kind of command.
type Options struct {
	User    string // account on the hosts; empty is root
	Comment string

	// DeliverWithin is how long a host may take to start. 0 is DefaultDelivery, and no time at all for a
	// host that has been offline for longer than a reboot takes.
	DeliverWithin time.Duration

	// Concurrency and MaxErrors are a number of hosts or a percentage. Empty is no
	// limit, except that a Concurrency implies a MaxErrors of 0, and that patching has SSM's
	// defaults of 50 and 0.
	Concurrency, MaxErrors string

	// Notify names the notifications that report the command's end.
	Notify []string

	// AsSSM resolves {{ssm:NAME}} in all parameter values, and sends the command even if its
	// labels match no host.
	AsSSM bool

	// ServiceRole is stored for SSM clients, and has no effect.
	ServiceRole string

	// Destinations is notification.Destinations in JSON.
	Destinations string

	// PatchRun is the place of a patch installation in its run.
	PatchRun *ssm.PatchRunPart

	// OnOffline lets the voters give up on hosts that go offline.
	OnOffline fleet.OnOffline
}

// Command is a command that has not been sent yet.
type Command struct {
	Nodes []fleet.NodeView // the hosts that it is expected to run on; set by Bind

	request  ssm.SendCommandRequest
	document string             // NAME or NAME:VERSION to bind, unless the request has its digest
	parsed   *document.Document // set by BindDocument

	asSSM bool

	inputKey []byte // the key of new sealed input

	skipsOffline bool                           // do not wait for hosts that have long been offline
	offline      map[fleet.NodeID]time.Duration // those hosts; set by Send
}

func newCommand(parameters map[string][]string, o Options) *Command {
	req := ssm.SendCommandRequest{
		Parameters:     maps.Clone(parameters),
		Comment:        o.Comment,
		RunAs:          o.User,
		MaxConcurrency: o.Concurrency,
		MaxErrors:      o.MaxErrors,
		Notify:         o.Notify,
		ServiceRoleArn: o.ServiceRole,
		Destinations:   o.Destinations,
		PatchRun:       o.PatchRun,
		OnOffline:      string(o.OnOffline),
	}

	// TimeoutSeconds is SSM's field. DeliverSeconds is for values below its minimum.
	seconds := int(cmp.Or(o.DeliverWithin, DefaultDelivery) / time.Second)
	if seconds < entry.MinTimeoutSeconds {
		req.DeliverSeconds = seconds
	} else {
		req.TimeoutSeconds = seconds
	}
	return &Command{request: req, asSSM: o.AsSSM, skipsOffline: o.DeliverWithin == 0}
}

// Document returns a command that runs a stored or built-in document, NAME or
// NAME:VERSION. Bind resolves references such as {{ssm:/path}} in its parameters.
func Document(reference string, parameters map[string][]string, o Options) *Command {
	c := newCommand(parameters, o)
	c.document = reference
	return c
}

// BuiltIn returns a command that runs a built-in document with its parameters unchanged.
func BuiltIn(name string, parameters map[string][]string, o Options) (*Command, error) {
	c := newCommand(parameters, o)
	c.request.DocumentName = name
	return c, commandbuild.BuiltIn(&c.request)
}

// BindDocument is the part of Bind that needs no hosts. Call it first to report a wrong
// document or parameter before the hosts are looked up.
func (c *Command) BindDocument(ctx context.Context, api *client.Client) (notes []string, err error) {
	if c.request.DocumentHash != "" {
		return c.keepListed(ctx, api)
	}

	bindDocument := commandbuild.Document
	if c.asSSM {
		bindDocument = commandbuild.DocumentAsSSM
	}
	d, err := bindDocument(definitions.Store(ctx, api), c.document, &c.request)
	if err != nil {
		return nil, err
	}

	// This document is accepted only so that work written for SSM keeps running.
	if !c.asSSM && c.request.DocumentName == "AWS-UpdateSSMAgent" {
		return nil, fleet.Errorf(fleet.Invalid, "AWS-UpdateSSMAgent would change nothing").
			WithHint("upgrade agents with: fleet upgrade")
	}

	c.parsed = d
	c.request.Parameters, err = document.MarkQuoting(d, c.request.Parameters)
	if err != nil {
		return nil, err
	}
	c.request.Parameters = document.MarkPackageCheck(d, c.request.Parameters)

	// Voters of release 0.6.0 still send commands to old hosts, which would make these changes for real.
	if document.AsksForCheck(c.request.Parameters) && len(document.Inspect(d, c.request.Parameters).Implied) > 0 {
		fleet.RequireCapability(c.request.Parameters, fleet.CanCheck)
	}
	if !c.asSSM {
		if err := document.MarkForHosts(d, c.request.Parameters); err != nil {
			return nil, err
		}
	}
	return document.Warnings(d, c.request.Parameters), nil
}

// Permission returns the permission that the command requires on each host. Call BindDocument first.
func (c *Command) Permission() policy.Request {
	command := entry.SendCommandV1{
		DocumentName: c.request.DocumentName,
		DocumentHash: c.request.DocumentHash,
		Parameters:   c.request.Parameters,
		RunAs:        c.request.RunAs,
	}
	return command.Permission()
}

// Bind completes the command for the selected hosts with the fleet's current documents,
// parameters and baselines. It returns warnings for the user. Call it once.
func (c *Command) Bind(ctx context.Context, api *client.Client, hosts *targets.Selection) (notes []string, err error) {
	req := &c.request
	if notes, err = c.BindDocument(ctx, api); err != nil {
		return nil, err
	}
	mayBeEmpty := c.asSSM && hosts.Expressible()
	if err := hosts.Require(); err != nil && !mayBeEmpty {
		return notes, err
	}

	failing, err := c.checkNotify(ctx, api)
	notes = append(notes, failing...)
	if err != nil {
		return notes, err
	}

	c.Nodes = hosts.Nodes
	if document.Patches(req.DocumentName) {
		more, err := c.bindPatches(ctx, api)
		notes = append(notes, more...)
		if err != nil {
			return notes, err
		}
	} else {
		req.MaxConcurrency = cmp.Or(req.MaxConcurrency, fleet.Unlimited)
		req.MaxErrors = cmp.Or(req.MaxErrors, DefaultMaxErrors(req.MaxConcurrency))
	}
	if err := c.checkRebootOfVoters(ctx, api); err != nil {
		return notes, err
	}

	if err := c.checkPrivateKeys(); err != nil {
		return notes, err
	}

	unsealed.MarkPlain(req.DocumentName, req.Parameters)
	hosts.Fill(req)
	return append(notes, c.platformNotes()...), c.CheckSize()
}

// DefaultMaxErrors returns the MaxErrors for a command with this concurrency. One that runs on a few
// hosts at a time stops at the first failure, or it would break every host in turn.
func DefaultMaxErrors(concurrency string) string {
	if concurrency == "" || concurrency == fleet.Unlimited {
		return fleet.Unlimited
	}
	return "0"
}

// CheckSize returns a fleet.TooLarge error if a bound command does not fit in a request.
func (c *Command) CheckSize() error {
	b, err := client.EncodeCommand(c.request)
	if err != nil || len(b) <= entry.MaxRequest {
		return err
	}

	hint := "send large files with fleet cp, or select the hosts with --label"
	if c.request.DocumentName == patchspec.Document {
		hint = "select fewer hosts; only fleet patch scan and install, without --detach, split them into rounds"
	}
	return fleet.Errorf(fleet.TooLarge, "the command, its input and the IDs of its %d hosts total %s; the limit is %s",
		len(c.Nodes), operator.Size(uint64(len(b))), operator.Size(entry.MaxRequest)).WithHint("%s", hint)
}

// On returns a copy of a bound command for some of its hosts.
func (c *Command) On(nodes []fleet.NodeView) *Command {
	part := *c
	part.Nodes = nodes
	targets.Named(nodes).Fill(&part.request)
	return &part
}

// NoteLaterHosts adds the hosts that will get a command of their own to the comment of a canaries' command. If
// the client dies first, that is their only trace in the history. The user's own comment is never cut.
func (c *Command) NoteLaterHosts(names string) {
	const maxComment = 100 // bytes
	note := "canaries before " + names
	if c.request.Comment != "" {
		note = "; " + note
	}
	if room := maxComment - len(c.request.Comment); room >= len("; canaries…") {
		c.request.Comment += shorten.Text(note, room)
	}
}

// Limits returns the rate control of a bound command.
func (c *Command) Limits() (concurrency, maxErrors string) {
	return c.request.MaxConcurrency, c.request.MaxErrors
}

// Send signs and sends a bound command. It runs whether or not anyone waits for it.
func (c *Command) Send(ctx context.Context, api *client.Client) (ssm.Command, error) {
	if err := c.sealInputKey(ctx, api); err != nil {
		return ssm.Command{}, err
	}
	c.markOffline(ctx, api)

	var sent ssm.SendCommandResult
	if err := ops.SendCommand.Call(ctx, api, c.request, &sent); err != nil {
		return ssm.Command{}, c.explainRejectedInput(ctx, api, err)
	}
	if sent.Command.TargetCount == 0 && !c.asSSM { // the labels changed after they were looked up
		return sent.Command, fleet.Errorf(fleet.NotFound, "no hosts match: command %s did not run", sent.Command.CommandId).
			WithHint("list hosts and their labels with: fleet node ls")
	}
	return sent.Command, nil
}

// Run resolves the hosts, binds and sends the command, and returns each host's result
// with the start of its output. Use the separate steps for warnings or progress.
func (c *Command) Run(ctx context.Context, api *client.Client, on targets.Selector) (results []fleet.InvocationEvent, err error) {
	if _, err := c.BindDocument(ctx, api); err != nil {
		return nil, err
	}

	on.For = c.Permission()
	hosts, err := targets.Resolve(ctx, api, on)
	if err != nil {
		return nil, err
	}

	if _, err := c.Bind(ctx, api, hosts); err != nil {
		return nil, err
	}
	return c.SendAndWait(ctx, api)
}

// SendAndWait sends a bound command, and returns each host's result with the start of its output.
func (c *Command) SendAndWait(ctx context.Context, api *client.Client) (results []fleet.InvocationEvent, err error) {
	sent, err := c.Send(ctx, api)
	if err != nil {
		return nil, err
	}

	watch := fleet.WatchCommandRequest{CommandId: fleet.CommandID(sent.CommandId), Output: true}
	err = Wait(ctx, api, watch, time.Hour, func(i *fleet.InvocationEvent) error {
		results = append(results, *i)
		return nil
	})
	return results, err
}

// Wait calls done once with the result of each host, and returns when the command has
// ended. While no voter answers it retries, unless patience has passed since the call.
func Wait(ctx context.Context, api *client.Client, req fleet.WatchCommandRequest, patience time.Duration,
	done func(*fleet.InvocationEvent) error) error {
	retryable := []fleet.Kind{fleet.NoQuorum, fleet.Unavailable, fleet.Unknown, fleet.NotLeader}
	deadline := time.Now().Add(patience)
	stopExplaining := ExplainWait(ctx, api, req.CommandId)
	defer stopExplaining()

	// Each watch starts with the state of every host, so a retry repeats earlier results.
	reported := map[fleet.NodeID]bool{}
	for {
		err := api.Watch(ctx, req, func(ev fleet.WatchEvent) error {
			i := ev.Invocation
			if i == nil || !i.Final || reported[i.InstanceId] {
				return nil
			}
			err := done(i)
			reported[i.InstanceId] = err == nil
			return err
		})

		if !slices.Contains(retryable, fleet.KindOf(err)) || time.Now().After(deadline) {
			return err
		}
		if !sleep.For(ctx, time.Second) {
			return err
		}
	}
}
