package history

// This file generates the workload. The checker knows only keys with string values, so each useX
// function maps Read, Write and Delete to the API calls for one kind of object, and records the result.
// A read asks for a list with at most one match. If there is none, or the call fails, the value stays "".

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"sync/atomic"

	"fleet/node/api/client"
	"fleet/node/fleet"
	"fleet/node/ssm"
)

// Caller calls the API. It is implemented by api/client.Client.
type Caller interface {
	Call(ctx context.Context, operation string, req, resp any) error
	Define(ctx context.Context, typ string, changes []client.Change) ([]fleet.DefinedItem, error)
}

// Keys selects the objects that clients read and write.
type Keys struct {
	Node    fleet.NodeID // node whose labels and name are changed
	Labels  int          // how many labels
	Targets int          // how many saved targets
}

// verbMix has each verb as often as it should be chosen.
var verbMix = []Verb{Read, Read, Write, Write, Delete}

// object is a kind of data that clients read and write.
type object int

const (
	onLabel object = iota
	onTarget
	onName
	onActivation
	onParameter
)

// objectMix has each object as often as it should be chosen.
var objectMix = []object{
	onLabel, onLabel, onLabel, onLabel, onLabel,
	onTarget, onTarget, onTarget,
	onName,
	onActivation,
	onParameter, onParameter,
}

const maxActivations = 20 // per client

// Work runs random operations on labels, saved targets, a node's name, activations and a
// parameter until ctx is done. It counts those with a known outcome in done.
func (r *Recorder) Work(ctx context.Context, c Caller, keys Keys, seed *mathrand.Rand, done *atomic.Int64) {
	p := r.Process()
	var activation activationState
	var parameter parameterState

	for ctx.Err() == nil {
		value := fmt.Sprintf("v%d", r.next.Add(1)) // unique value for each write
		verb := verbMix[seed.IntN(len(verbMix))]

		var res Result
		switch objectMix[seed.IntN(len(objectMix))] {
		case onLabel:
			key := fmt.Sprintf("k%d", seed.IntN(keys.Labels))
			res = useLabel(ctx, p, c, keys.Node, key, verb, value)
		case onTarget:
			name := fmt.Sprintf("t%d", seed.IntN(keys.Targets))
			res = useTarget(ctx, p, c, name, verb, value)
		case onName:
			res = useName(ctx, p, c, keys.Node, verb, value)
		case onActivation:
			if activation.exhausted() {
				continue // no operation ran
			}
			res = activation.use(ctx, p, c, verb, value)
		case onParameter:
			res = parameter.use(ctx, p, c, verb, value)
		}

		if !res.Unknown {
			done.Add(1)
		}
	}
}

// activationState tracks one client's activation. The server chooses an activation's ID, so a client
// creates one and uses it until it deletes it.
type activationState struct {
	current  fleet.ActivationID // "" if the client has none
	attempts int                // how often the client has tried to create one
}

// exhausted reports whether the client has no activation, and may not create another.
func (a *activationState) exhausted() bool { return a.current == "" && a.attempts >= maxActivations }

// use applies verb to the current activation. If there is none, it creates one instead.
func (a *activationState) use(ctx context.Context, p *Process, c Caller, verb Verb, value string) Result {
	if a.current == "" {
		a.attempts++
		a.current = createActivation(ctx, p, c, value)
		return Result{Unknown: a.current == ""}
	}

	res := useActivation(ctx, p, c, a.current, verb)
	if verb == Delete {
		a.current = "" // regardless of the outcome
	}
	return res
}

// parameterState has the value that one client last read from the parameter.
type parameterState struct{ seen string }

// use reads the parameter. For any other verb, it tries to replace the value that it last read.
func (s *parameterState) use(ctx context.Context, p *Process, c Caller, verb Verb, value string) Result {
	if verb != Read {
		return setParameter(ctx, p, c, s.seen, value)
	}

	res := readParameter(ctx, p, c)
	if !res.Unknown {
		s.seen = res.Value
	}
	return res
}

// call performs one operation. NotFound is a definite result; after any other error the
// outcome is unknown.
func call(ctx context.Context, c Caller, operation string, req, resp any) Result {
	err := c.Call(ctx, operation, req, resp)
	switch fleet.KindOf(err) {
	case fleet.NotFound:
		return Result{Absent: true}
	default:
		return Result{Unknown: err != nil}
	}
}

// useLabel reads, sets or removes one label of a node.
func useLabel(ctx context.Context, p *Process, c Caller, node fleet.NodeID, key string, verb Verb, value string) Result {
	return p.Do(Op{Key: "label " + key, Verb: verb, Value: value}, func() Result {
		switch verb {
		case Write:
			return call(ctx, c, "AddTagsToResource", ssm.AddTagsToResourceRequest{
				ResourceType: ssm.ResourceManagedInstance,
				ResourceId:   string(node),
				Tags:         []ssm.Tag{{Key: key, Value: value}},
			}, nil)
		case Delete:
			return call(ctx, c, "RemoveTagsFromResource", ssm.RemoveTagsFromResourceRequest{
				ResourceType: ssm.ResourceManagedInstance,
				ResourceId:   string(node),
				TagKeys:      []string{key},
			}, nil)
		}

		var list ssm.ListTagsForResourceResult
		req := ssm.ListTagsForResourceRequest{ResourceType: ssm.ResourceManagedInstance, ResourceId: string(node)}
		res := call(ctx, c, "ListTagsForResource", req, &list)
		for _, t := range list.TagList {
			if t.Key == key {
				res.Value = t.Value
			}
		}
		return res
	})
}

// useTarget reads, writes or deletes a saved target, whose description holds the value.
func useTarget(ctx context.Context, p *Process, c Caller, name string, verb Verb, value string) Result {
	return p.Do(Op{Key: "target " + name, Verb: verb, Value: value, Strict: true}, func() Result {
		switch verb {
		case Write:
			req := fleet.PutTargetRequest{Name: fleet.TargetName(name), Description: value, NodeSet: "web1"}
			return call(ctx, c, "PutTarget", req, nil)
		case Delete:
			return call(ctx, c, "DeleteTarget", fleet.DeleteTargetRequest{Name: fleet.TargetName(name)}, nil)
		}

		var list fleet.DescribeTargetsResult
		res := call(ctx, c, "DescribeTargets", fleet.DescribeTargetsRequest{Names: []string{name}}, &list)
		for _, t := range list.Targets {
			res.Value = t.Description
		}
		return res
	})
}

// useName reads or changes a node's name. A name cannot be deleted, so Delete becomes Write.
func useName(ctx context.Context, p *Process, c Caller, node fleet.NodeID, verb Verb, value string) Result {
	if verb != Read {
		verb = Write
	}
	return p.Do(Op{Key: "name", Verb: verb, Value: value}, func() Result {
		if verb == Write {
			return call(ctx, c, "RenameNode", fleet.RenameNodeRequest{InstanceId: string(node), Name: value}, nil)
		}
		var list fleet.DescribeNodesResult
		res := call(ctx, c, "DescribeNodes", fleet.DescribeNodesRequest{Nodes: []string{string(node)}, Brief: true}, &list)
		for _, n := range list.Nodes {
			res.Value = n.Name
		}
		return res
	})
}

const parameterName = "/history"

// readParameter reads the parameter that all clients change. The API's compare-and-swap compares
// versions, but the checker's compares values, so the recorded value has both: "3 v17" is version 3.
func readParameter(ctx context.Context, p *Process, c Caller) Result {
	return p.Do(Op{Key: "parameter", Verb: Read}, func() Result {
		var list fleet.DescribeDefinitionsResult
		req := fleet.DescribeDefinitionsRequest{Type: "Parameter", Names: []string{parameterName}, Contents: true}
		res := call(ctx, c, "DescribeDefinitions", req, &list)
		for _, v := range list.Definitions {
			res.Value = fmt.Sprintf("%d %s", v.Version, v.Content)
		}
		return res
	})
}

// setParameter writes the parameter with compare-and-swap on the last seen version.
func setParameter(ctx context.Context, p *Process, c Caller, seen, value string) Result {
	version := uint32(0)
	fmt.Sscan(seen, &version) //nolint:errcheck // if no value was seen, the version stays 0

	op := Op{Key: "parameter", Verb: Swap, Expect: seen, Value: fmt.Sprintf("%d %s", version+1, value)}
	return p.Do(op, func() Result {
		change := client.Change{DefineItem: fleet.DefineItem{Name: parameterName, Expect: version}, Content: []byte(value)}
		_, err := c.Define(ctx, "Parameter", []client.Change{change})

		// For a swap, Absent means that the expected value was not found.
		conflict := fleet.KindOf(err) == fleet.Conflict
		return Result{Absent: conflict, Unknown: err != nil && !conflict}
	})
}

// createActivation creates an activation whose description is value. It returns "" on failure.
func createActivation(ctx context.Context, p *Process, c Caller, value string) (id fleet.ActivationID) {
	p.Created(func() (string, string, bool) {
		key, _, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			return "", "", false
		}

		var made ssm.CreateActivationResult
		req := ssm.CreateActivationRequest{Description: value, RegistrationLimit: 1, PublicKey: key}
		err = c.Call(ctx, "CreateActivation", req, &made)
		id = fleet.ActivationID(made.ActivationId)
		return "activation " + made.ActivationId, value, err == nil
	})
	return id
}

// useActivation reads or deletes an activation. Activations are immutable, so Write becomes Read.
func useActivation(ctx context.Context, p *Process, c Caller, id fleet.ActivationID, verb Verb) Result {
	if verb == Write {
		verb = Read
	}
	return p.Do(Op{Key: "activation " + string(id), Verb: verb, Strict: true}, func() Result {
		if verb == Delete {
			return call(ctx, c, "DeleteActivation", ssm.DeleteActivationRequest{ActivationId: string(id)}, nil)
		}

		var list ssm.DescribeActivationsResult
		byID := ssm.DescribeActivationsFilter{FilterKey: "ActivationIds", FilterValues: []string{string(id)}}
		req := ssm.DescribeActivationsRequest{Filters: []ssm.DescribeActivationsFilter{byID}}
		res := call(ctx, c, "DescribeActivations", req, &list)
		for _, a := range list.ActivationList {
			res.Value = a.Description
		}
		return res
	})
}

// Settle reads every key after the faults have ended, to expose lost acknowledged writes.
func (r *Recorder) Settle(ctx context.Context, c Caller, keys Keys) {
	p := r.Process()
	for i := range keys.Labels {
		useLabel(ctx, p, c, keys.Node, fmt.Sprintf("k%d", i), Read, "")
	}
	for i := range keys.Targets {
		useTarget(ctx, p, c, fmt.Sprintf("t%d", i), Read, "")
	}
	useName(ctx, p, c, keys.Node, Read, "")
	readParameter(ctx, p, c)
}
