package paramendpoint

import (
	"context"
	"io"
	"slices"
	"strconv"
	"strings"

	"fleet/node/fleet"
	"fleet/node/lib/awsjson"
	"fleet/node/lib/bounded"
	"fleet/node/lib/wire"
	"fleet/node/peer/rpc"
	"fleet/node/spec/paramstore"
	"fleet/node/spec/verdict"
)

// This file implements SSM's parameter operations over the parameters granted to the host.

// maxRequest is the size of the largest request, in bytes.
const maxRequest = 64 << 10

// operations maps the operation name in X-Amz-Target (after the dot) to its handler.
var operations = map[string]func(v *view, body []byte) (any, error){
	"GetParameter":        handle(paramstore.Store.GetParameter),
	"GetParameters":       handle(paramstore.Store.GetParameters),
	"GetParametersByPath": handle(paramstore.Store.GetParametersByPath),
	"GetParameterHistory": handle(paramstore.Store.GetParameterHistory),
	"DescribeParameters":  handle(paramstore.Store.DescribeParameters),
}

func handle[Req, Resp any](f func(paramstore.Store, context.Context, *Req) (*Resp, error)) func(*view, []byte) (any, error) {
	return func(v *view, body []byte) (any, error) {
		req := new(Req)
		if err := wire.StrictJSON(body, req); err != nil {
			return nil, awsjson.Invalidf("invalid request: %v", err)
		}
		return f(paramstore.Store{Source: v}, context.Background(), req) // a view never waits
	}
}

func readBody(r io.Reader) ([]byte, error) {
	b, err := bounded.Read(r, maxRequest)
	if err != nil {
		return nil, awsjson.Invalidf("cannot read the request: %v", err)
	}
	if len(b) == 0 {
		return []byte("{}"), nil
	}
	return b, nil
}

// view is what one account may read. It is a paramstore.Source.
type view struct {
	*cacheEntry
	operation string
	account   string
	isCaller  func(user string) bool // reports whether an account name is the caller's

	reads []verdict.Read // the results of Find and List
}

// Allow returns an error unless the account may read the named parameter. If name is empty,
// access to any parameter is enough.
func (v *view) Allow(name string) error {
	if name == "" {
		usable := func(g rpc.GrantedPath) bool { return v.allows(g.Path, v.isCaller) }
		if v.cacheEntry != nil && slices.ContainsFunc(v.Granted.Grants, usable) {
			return nil
		}
		name = "/*"
	}
	if !v.allows(name, v.isCaller) {
		return awsjson.Errorf("AccessDeniedException",
			"User: %s is not authorized to perform: ssm:%s on resource: %s because no grant of the fleet allows it on this host",
			v.account, v.operation, paramstore.ARN(name))
	}
	return nil
}

// findReadable returns a parameter, or nil. Only a grant for its stored name gives access to it.
func (v *view) findReadable(name string) *rpc.GrantedParameter {
	if !v.allows(name, v.isCaller) {
		return nil
	}
	return v.find(name)
}

func versionOf(p *rpc.GrantedParameter, v *rpc.GrantedVersion) paramstore.Version {
	return paramstore.Version{
		Name:       p.Name,
		Version:    v.N,
		Labels:     v.Labels,
		SHA256:     v.Content.String(),
		Attributes: v.Attributes,
		Operator:   v.Operator,
		Modified:   fleet.InstantOf(v.Stamp),
		Content:    string(v.Value),
	}
}

// selectVersion returns the version with the number or label in selector, or the default version if
// selector is empty.
func selectVersion(p *rpc.GrantedParameter, selector string) *paramstore.Version {
	if p == nil {
		return nil
	}
	i := slices.IndexFunc(p.Versions, func(v rpc.GrantedVersion) bool {
		if selector == "" {
			return v.N == p.Default
		}
		return selector == strconv.Itoa(int(v.N)) || slices.Contains(v.Labels, selector)
	})
	if i < 0 {
		return nil
	}
	return new(versionOf(p, &p.Versions[i]))
}

// Find returns the version that each reference selects, or nil if it is missing or not readable.
func (v *view) Find(_ context.Context, references []string) (map[string]*paramstore.Version, error) {
	found := map[string]*paramstore.Version{}
	for _, r := range references {
		name, selector := fleet.CutSelector(r)
		found[r] = selectVersion(v.findReadable(name), selector)
		if found[r] != nil {
			v.reads = append(v.reads, verdict.ReadOf(found[r], selector))
		}
	}
	return found, nil
}

// History returns the cached versions of those named parameters that the account may read.
func (v *view) History(_ context.Context, names []string) (all []paramstore.Version, _ error) {
	for _, name := range names {
		if p := v.findReadable(name); p != nil {
			for i := range p.Versions {
				all = append(all, versionOf(p, &p.Versions[i]))
			}
		}
	}
	return all, nil
}

// List returns the default versions of the readable parameters in a range.
func (v *view) List(_ context.Context, r paramstore.Range) (all []paramstore.Version, more bool, _ error) {
	for i := range v.Granted.Parameters {
		p := &v.Granted.Parameters[i]
		if p.Name <= r.After || !strings.HasPrefix(p.Name, r.Prefix) || !v.allows(p.Name, v.isCaller) {
			continue
		}
		if len(all) == r.Limit {
			return all, true, nil
		}
		if found := selectVersion(p, ""); found != nil {
			all = append(all, *found)
			v.reads = append(v.reads, verdict.ReadOf(found, ""))
		}
	}
	return all, false, nil
}

// Decrypt has nothing to do: a host receives its secrets decrypted.
func (v *view) Decrypt(context.Context, []paramstore.Version) error { return nil }
