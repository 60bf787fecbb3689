package cli

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/lib/bounded"
	"fleet/node/lib/private"
	"fleet/node/lib/wire"
	"fleet/node/operator/approvals"
	"fleet/node/operator/credentials"
	"fleet/node/operator/run"
	"fleet/node/operator/targets"
	"fleet/node/spec/bind"
	"fleet/node/spec/nodeset"
	"fleet/node/ssm"
	"fleet/node/trust/ops"
	"fleet/raftfsm/entry"
)

// Completion offers what the fleet answers, and caches it for a few seconds. Hosts and
// labels come from the local agent instead, unless roles limit the credential.

// Kinds of what is offered.
const (
	dynamicNodes       = "nodes"
	dynamicLabels      = "labels"
	dynamicCommands    = "commands"
	dynamicSessions    = "sessions"
	dynamicRequests    = "requests"
	dynamicActivations = "activations"
	dynamicOperators   = "operators"
	dynamicTargets     = "targets"
	dynamicRuns        = "runs" // of runbooks, and unfinished
)

// completeWithin bounds an answer: a person waits for it at each key. Tests raise it.
var completeWithin = 300 * time.Millisecond

const (
	// completePages is the extra time for a fleet that answered, but has more than one page of hosts.
	completePages = 2 * time.Second

	// completeFresh is how old the answer may be that is given again.
	completeFresh = 5 * time.Second

	maxOffered      = fleet.MaxHosts
	maxCompleteFile = 2 << 20
)

// safeWord is what may be put into a shell's line: letters that mean nothing
// to bash, zsh or fish. That a name passed its own check is not enough here:
// what is allowed in names may grow.
var safeWord = onFirstUse(`^[a-zA-Z0-9/][a-zA-Z0-9_.:/=@+-]{0,260}$`)

// onFirstUse compiles a pattern when it is needed, not at each start.
func onFirstUse(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

// offered are the values of one kind that were learnt.
type offered struct {
	Version int                 `json:"version"`
	Values  map[string][]string `json:"values"`            // by kind
	Limited bool                `json:"limited,omitempty"` // the credential had only roles; this outlasts the values
}

// dynamic are the values of a kind that begin with typed, each behind head.
func (e *completer) dynamic(kind, head, typed string) []candidate {
	ctx, cancel := context.WithTimeout(e.ctx, completeWithin)
	defer cancel()
	var r []candidate
	for _, v := range e.learn(ctx, kind) {
		value, about, _ := strings.Cut(v, "\t")
		if kind == dynamicNodes && strings.HasPrefix(value, "mi-") != strings.HasPrefix(typed, "mi-") {
			continue // names, unless an ID was begun
		}
		if safeWord().MatchString(value) && validOffer(kind, value) && strings.HasPrefix(value, typed) {
			r = append(r, candidate{head + value, about})
		}
		if len(r) == maxOffered {
			break
		}
	}
	return r
}

// validOffer is the check of a value's own kind.
func validOffer(kind, value string) bool {
	var err error
	switch kind {
	case dynamicNodes:
		if _, err = fleet.ParseNodeID(value); err != nil {
			err = fleet.CheckNodeName(value)
		}
	case dynamicLabels:
		key, v, ok := strings.Cut(value, "=")
		return ok && fleet.CheckLabel(key, v) == nil
	case dynamicCommands, dynamicSessions, dynamicRequests:
		_, err = fleet.ParseCommandID(value)
	case dynamicActivations:
		_, err = fleet.ParseActivationID(value)
	case dynamicOperators:
		_, err = fleet.ParseOperatorName(value)
	case dynamicTargets:
		_, err = fleet.ParseTargetName(value)
	default:
		err = entry.CheckDefinitionName(strings.TrimSuffix(value, "="))
	}
	return err == nil
}

func (e *completer) learn(ctx context.Context, kind string) []string {
	if name, ok := strings.CutPrefix(kind, documents.typ+" "); ok {
		if v, err := bind.BuiltInDocument(name); err == nil { // the fleet does not store it
			return parametersOf(v)
		}
	}
	c, err := e.lineContext(ctx)
	if err != nil {
		return nil
	}
	var local []string
	if kind == dynamicNodes || kind == dynamicLabels {
		if nodes, err := e.local(c).Nodes(ctx); err == nil {
			local = ofNodes(kind, len(nodes.Nodes), func(i int) (string, fleet.NodeID, map[string]string) {
				n := nodes.Nodes[i]
				return n.Name, n.InstanceId, n.Labels
			})
		}
	}
	cred, path, err := e.credential(c)
	if err != nil {
		return local
	}
	file := e.completeFile(string(cred.Fleet) + " " + cred.Key.Public().Text())
	o := e.readOffered(file)
	if _, fresh := o.Values[kind]; !fresh {
		api, err := e.openStale(ctx, c, cred, path)
		if k := fleet.KindOf(err); k == fleet.Denied || k == fleet.Unauthenticated {
			return nil
		}
		if err == nil {
			defer api.Close()
			o.Limited, o.Values = api.Limited(), nil
			if local == nil || o.Limited {
				if values, err := askFleet(ctx, api, kind); err == nil {
					o.Values = map[string][]string{kind: values}
				}
			}
			e.writeOffered(file, o)
		}
	}
	if local != nil && !o.Limited {
		return local
	}
	return o.Values[kind]
}

// lineContext holds the flags of the unfinished line that say whom to ask.
func (e *completer) lineContext(ctx context.Context) (*cli.Context, error) {
	set := flag.NewFlagSet(completeCommand, flag.ContinueOnError)
	set.SetOutput(io.Discard)
	for _, f := range flags(clientFlags(), socketFlag()) {
		if err := f.Apply(set); err != nil {
			return nil, err
		}
		name := f.Names()[0]
		if value := e.given[name]; value != "" {
			if err := set.Set(name, value); err != nil {
				return nil, err
			}
		}
	}
	c := cli.NewContext(cli.NewApp(), set, nil)
	c.Context = ctx
	return c, nil
}

func ofNodes(kind string, n int, get func(i int) (string, fleet.NodeID, map[string]string)) []string {
	var all []string
	for i := range n {
		name, id, labels := get(i)
		switch {
		case kind == dynamicLabels:
			for k, v := range labels {
				if fleet.CheckLabel(k, v) == nil {
					all = append(all, k+"="+v)
				}
			}
		// Checked before they are joined by a tab: a name may hold one.
		case validOffer(kind, name) && validOffer(kind, string(id)):
			all = append(all, name+"\t"+string(id), string(id)+"\t"+name)
		}
	}
	slices.SortFunc(all, nodeset.Compare)
	return slices.Compact(all)
}

// openStale connects for reads from the memory of one host.
func (e *env) openStale(ctx context.Context, c *cli.Context, cred identity.Credential, path string) (*client.Client, error) {
	addresses, err := e.addresses(c)
	if err != nil {
		return nil, err
	}
	opts := client.Options{Dial: e.dial, Now: e.now, Stale: true, Addresses: addresses}
	credentials.PinTrust(&opts, path, e.say)
	return client.Open(ctx, cred, opts)
}

// askFleet returns the values of a kind that the caller can read.
func askFleet(ctx context.Context, api *client.Client, kind string) (all []string, err error) {
	switch kind {
	case dynamicNodes, dynamicLabels:
		var r fleet.DescribeNodesResult
		err = ops.DescribeNodes.Call(ctx, api, fleet.DescribeNodesRequest{Brief: true}, &r)
		if err == nil && r.NextToken != "" {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), completePages)
			defer cancel()
			var more []fleet.NodeView
			more, err = targets.Describe(ctx, api, fleet.DescribeNodesRequest{Brief: true, NextToken: r.NextToken})
			r.Nodes = append(r.Nodes, more...)
		}
		return ofNodes(kind, len(r.Nodes), func(i int) (string, fleet.NodeID, map[string]string) {
			n := r.Nodes[i]
			return n.Name, n.InstanceId, n.Labels
		}), err
	case dynamicCommands, dynamicSessions:
		var r ssm.ListCommandsResult
		req := ssm.ListCommandsRequest{MaxResults: 50}
		if kind == dynamicSessions {
			req.Filters = run.Sessions.Filters
		}
		err = ops.ListCommands.Call(ctx, api, req, &r)
		for _, cmd := range r.Commands {
			all = append(all, cmd.CommandId+"\t"+cmd.Status+" "+oneLine.Replace(run.Summary(cmd)))
		}
	case dynamicRequests:
		var waiting []fleet.ExecutionView
		waiting, err = approvals.Pending(ctx, api)
		for i := range waiting {
			all = append(all, waiting[i].ExecutionId+"\t"+oneLine.Replace(requestText(&waiting[i])))
		}
	case dynamicActivations:
		var r ssm.DescribeActivationsResult
		err = ops.DescribeActivations.Call(ctx, api, ssm.DescribeActivationsRequest{}, &r)
		for _, a := range r.ActivationList {
			all = append(all, a.ActivationId+"\t"+oneLine.Replace(a.Description))
		}
	case dynamicTargets:
		var r fleet.DescribeTargetsResult
		err = ops.DescribeTargets.Call(ctx, api, fleet.DescribeTargetsRequest{}, &r)
		for _, t := range r.Targets {
			all = append(all, string(t.Name)+"\t"+oneLine.Replace(firstOf(t.Description, t.NodeSet)))
		}
	case dynamicRuns:
		var runs []fleet.ExecutionView
		runs, err = api.Executions(ctx, fleet.DescribeExecutionsRequest{Type: fleet.RunbookType}, 50)
		for i := range runs {
			if r := &runs[i]; !r.Status.Final() {
				all = append(all, r.ExecutionId+"\t"+string(r.Status)+" "+r.Name)
			}
		}
	case dynamicOperators:
		var r fleet.DescribeOperatorsResult
		err = ops.DescribeOperators.Call(ctx, api, fleet.DescribeOperatorsRequest{}, &r)
		for _, o := range r.Operators {
			all = append(all, string(o.Name))
		}
	default:
		return askDefinitions(ctx, api, kind)
	}
	return all, err
}

var oneLine = strings.NewReplacer("\t", " ", "\n", " ", "\r", " ")

// completeFile is where the answers for a credential are kept for a moment; ""
// when there is no place.
func (e *env) completeFile(credential string) string {
	dir := e.getenv("XDG_CACHE_HOME")
	switch {
	case filepath.IsAbs(dir):
	case e.home != "":
		dir = filepath.Join(e.home, ".cache")
	default:
		return ""
	}
	sum := fleet.Sum([]byte(credential))
	return filepath.Join(dir, "fleet", "complete-"+sum.String()[:16])
}

// readOffered reads the cache, without its values if they are too old.
func (e *env) readOffered(path string) offered {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return offered{}
	}
	b, err := bounded.ReadFile(path, maxCompleteFile)
	if err != nil {
		return offered{}
	}
	o, err := parseOffered(b)
	if err != nil {
		return offered{}
	}
	if e.now().Sub(info.ModTime()).Abs() > completeFresh {
		o.Values = nil
	}
	return *o
}

func parseOffered(b []byte) (*offered, error) {
	if len(b) > maxCompleteFile {
		return nil, errors.New("it is too long")
	}
	var o offered
	if err := wire.StrictJSON(b, &o); err != nil {
		return nil, err
	}
	if o.Version != 1 {
		return nil, errors.New("it is of another version")
	}
	return &o, nil
}

// writeOffered keeps answers for the next key. That it may fail is of no
// account: the next one asks again.
func (e *env) writeOffered(path string, o offered) {
	if path == "" || os.MkdirAll(filepath.Dir(path), 0o700) != nil {
		return
	}
	o.Version = 1
	b, err := json.Marshal(o)
	if err != nil || len(b) > maxCompleteFile {
		return
	}
	_ = private.Replace(path, b, 0o600) // the next one asks again
}
