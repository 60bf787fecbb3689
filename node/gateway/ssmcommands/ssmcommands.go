// Package ssmcommands serves SSM's Run Command: it sends and cancels commands, and reports their results.
//
// A command is "bound" before it is sent: the names in it are resolved to the documents, parameters and
// patch baselines that the fleet has now. The document is bound first, so that a mistake in it is
// reported before any host is looked up.
package ssmcommands

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"fleet/node/document"
	"fleet/node/fleet"
	"fleet/node/gateway/awserr"
	"fleet/node/gateway/call"
	"fleet/node/gateway/model"
	"fleet/node/gateway/objects"
	"fleet/node/gateway/runspec"
	"fleet/node/gateway/shapes"
	"fleet/node/gateway/ssmnodes"
	"fleet/node/gateway/targeting"
	"fleet/node/lib/awsjson"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/commandbuild"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Operations returns the operations that this package serves.
func Operations() []call.Operation {
	return []call.Operation{
		{
			Name: "SendCommand", Serve: call.Handle(sendCommand),
			Note: "`{{ssm:NAME}}` in a value is resolved with your permissions when you send the command, and the command's `Parameters` " +
				"show the result. " + runspec.DestinationsNote,
		},
		{Name: "CancelCommand", Serve: call.Handle(cancelCommand)},
		{
			Name: "ListCommands", Serve: call.Handle(listCommands),
			Note: "A resource group is a saved target, and is shown as the labels or IDs that it stood for.",
		},
		{
			Name: "ListCommandInvocations", Serve: call.Handle(listCommandInvocations),
			Note: "`CommandPlugins` is empty until the invocation has ended. " +
				"As in SSM, a skipped step has the status `Success`, and its `Output` says why it was skipped.",
		},
		{
			Name: "GetCommandInvocation", Serve: call.Handle(getCommandInvocation),
			Note: "Output is returned once the invocation has ended. " +
				"As in SSM, a document with several steps requires `PluginName`. " +
				"For more than SSM's limits, use `fleet command output`.",
		},
	}
}

func sendCommand(ctx context.Context, c *call.Call, req *model.SendCommandRequest) (_ *model.SendCommandResult, err error) {
	// Any step can fail with an error code that SSM's SendCommand does not have. Replace such a code.
	defer func() { err = c.ForwardedError(err) }()

	cmd, err := commandOf(ctx, c, req)
	if err != nil {
		return nil, err
	}
	hosts, err := selectCommandHosts(ctx, c, req, cmd)
	if err != nil {
		return nil, err
	}

	notes, err := cmd.Bind(ctx, c.API, hosts)
	c.Warn(slices.Concat(hosts.Notes, notes)...) // Bind also returns its warnings when it fails
	if err != nil {
		return nil, err
	}

	sent, err := cmd.Send(c.Once(ctx), c.API) // Once keeps a retry from running the command twice
	if err != nil {
		return nil, err
	}
	return &model.SendCommandResult{Command: new(commandView(sent))}, nil
}

// commandOf returns the request's command with its document bound.
func commandOf(ctx context.Context, c *call.Call, req *model.SendCommandRequest) (*run.Command, error) {
	name := document.NameOf(req.DocumentName)
	hash := strings.ToLower(req.DocumentHash)
	if err := checkSupported(name, req); err != nil {
		return nil, err
	}
	reference := documentReference(name, req.DocumentVersion, hash)

	const recurs = false // unlike an association, a command runs only once
	destinations, err := runspec.DestinationsOf(ctx, c, req, recurs)
	if err != nil {
		return nil, err
	}

	// By default, patching times out sooner than in SSM. Extend the timeout if the caller's roles allow it.
	parameters := req.Parameters
	addTimeout, err := runspec.ShouldAddTimeout(ctx, c, name, parameters)
	if err != nil {
		return nil, err
	}
	if addTimeout {
		parameters = runspec.WithTimeout(parameters)
	}
	runspec.WarnOfPatchDefaults(c, name, parameters)

	cmd := run.Document(reference, parameters, run.Options{
		Comment:       req.Comment,
		ServiceRole:   req.ServiceRoleArn,
		Destinations:  destinations,
		AsSSM:         true,
		DeliverWithin: time.Duration(shapes.ValueOr(req.TimeoutSeconds, entry.DefaultDeliverySeconds)) * time.Second,
		Concurrency:   cmp.Or(req.MaxConcurrency, entry.DefaultMaxConcurrency),
		MaxErrors:     cmp.Or(req.MaxErrors, entry.DefaultMaxErrors),
	})

	notes, err := cmd.BindDocument(ctx, c.API)
	if awserr.KindOf(err) == fleet.NotFound {
		return nil, awserr.Recode(err, fleet.NotFound, missingFromCommand(ctx, c, name, reference))
	}
	c.Warn(notes...)
	if err != nil {
		return nil, err
	}

	if hash != "" && hash != cmd.DocumentHash() {
		return nil, awsjson.Errorf(objects.Document.Missing,
			"document %s has the SHA-256 %s, which is not the DocumentHash", reference, cmd.DocumentHash())
	}
	return cmd, nil
}

// checkSupported rejects a request that fleet cannot serve. name is the name of its document.
func checkSupported(name string, req *model.SendCommandRequest) error {
	hasVersionSuffix := strings.Contains(name, ":") // fleet would read it as NAME:VERSION
	worksOnlyInCLI := document.NeedsClient(name)
	if hasVersionSuffix || worksOnlyInCLI {
		return awsjson.Errorf(objects.Document.Missing, "%s is not a document that SendCommand can run", name)
	}
	if req.DocumentHashType == "Sha1" {
		return awserr.Unsupported("the DocumentHashType Sha1: use Sha256")
	}
	if document.Patches(name) {
		if err := commandbuild.CheckPatchOverrides(req.Parameters); err != nil {
			return awserr.Recode(err, fleet.Invalid, "InvalidParameters")
		}
	}
	return nil
}

// documentReference returns NAME:VERSION, or only NAME to let binding choose the version.
// Unless the request has an exact version, its hash selects the version of a built-in document.
func documentReference(name, version, hash string) string {
	isBuiltIn := document.BuiltinVersions(name) != nil
	isExact := version != "" && !strings.HasPrefix(version, "$") // not $LATEST or $DEFAULT
	if isBuiltIn && !isExact {
		_, version, _ = document.BuiltinByDigest(name, hash) // empty if no version has this hash
	}
	return strings.TrimSuffix(name+":"+version, ":")
}

// missingFromCommand returns the error code for a document that cannot be bound because something does not exist.
// SSM has separate codes for a missing document, version and parameter, so it looks for the first two again.
func missingFromCommand(ctx context.Context, c *call.Call, name, reference string) string {
	if _, _, err := run.FindDocument(ctx, c.API, name); awserr.KindOf(err) == fleet.NotFound {
		return objects.Document.Missing
	}
	if _, _, err := run.FindDocument(ctx, c.API, reference); awserr.KindOf(err) == fleet.NotFound {
		return "InvalidDocumentVersion"
	}
	return "InvalidParameters"
}

func selectCommandHosts(ctx context.Context, c *call.Call, req *model.SendCommandRequest, cmd *run.Command) (*targets.Selection, error) {
	hasIDs := len(req.InstanceIds) > 0
	hasTargets := len(req.Targets) > 0
	if hasIDs == hasTargets {
		return nil, awsjson.Invalidf("specify either InstanceIds or Targets")
	}
	if hasIDs {
		return commandInstances(ctx, c, req.InstanceIds, cmd)
	}

	sel, err := targeting.SelectorOf(req.Targets)
	if err != nil {
		return nil, err
	}

	// Sets has either instance IDs or one resource group. IDs can be looked up without listing all hosts.
	selectsByID := len(sel.Sets) > 0 && targeting.InstanceID.MatchString(sel.Sets[0])
	if selectsByID {
		if err := checkNodeIDs(sel.Sets); err != nil {
			return nil, err
		}
		return targets.ByID(ctx, c.API, sel.Sets, sel.Labels)
	}
	sel.For = cmd.Permission()
	return targets.Resolve(ctx, c.API, sel)
}

// checkNodeIDs rejects IDs that no host can have, which a lookup would take for names.
func checkNodeIDs(ids []string) error {
	for _, id := range ids {
		if _, err := fleet.ParseNodeID(id); err != nil {
			return awsjson.Errorf(ssm.InvalidInstanceId, "there is no managed node with the ID %.100q", id)
		}
	}
	return nil
}

// commandInstances selects InstanceIds. Unlike targets, each must be able to run the command now.
func commandInstances(ctx context.Context, c *call.Call, ids []string, cmd *run.Command) (*targets.Selection, error) {
	if err := checkNodeIDs(ids); err != nil {
		return nil, err
	}
	nodes, err := targets.Describe(ctx, c.API, fleet.DescribeNodesRequest{Nodes: ids})
	if err != nil {
		return nil, err
	}
	if len(nodes) < len(ids) {
		return nil, awsjson.Errorf("DuplicateInstanceId", "InstanceIds lists a managed node more than once")
	}

	var platforms map[string]ssmnodes.Platform
	excluded := cmd.UnsupportedPlatforms()
	if len(excluded) > 0 {
		platforms, err = ssmnodes.Platforms(ctx, c, ids)
		if err != nil && awserr.KindOf(err) != fleet.Denied { // each host checks the preconditions anyway
			return nil, err
		}
	}

	for _, n := range nodes {
		if n.PingStatus != fleet.PingOnline {
			return nil, awsjson.Errorf(ssm.InvalidInstanceId, "%s (%s) is not online", n.InstanceId, n.Name).
				WithHint("to wait for it until TimeoutSeconds, select it with Targets")
		}
		if platform := platforms[string(n.InstanceId)].Type; slices.Contains(excluded, platform) {
			return nil, awsjson.Errorf("UnsupportedPlatformType",
				"the document has no steps for %s, the platform of %s (%s)", platform, n.InstanceId, n.Name)
		}
	}
	return targets.Named(nodes), nil
}

func cancelCommand(ctx context.Context, c *call.Call, req *model.CancelCommandRequest) (*model.CancelCommandResult, error) {
	ask := ssm.CancelCommandRequest{CommandId: req.CommandId, InstanceIds: req.InstanceIds}
	err := ops.CancelCommand.Call(c.Once(ctx), c.API, ask, nil)
	return &model.CancelCommandResult{}, c.ForwardedError(err)
}
