package keyring

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"fleet/node/fleet"
	"fleet/node/identity"
	"fleet/node/peer/rpc"
	"fleet/node/spec/definition"
	"fleet/node/spec/policy"
	"fleet/raftfsm/state"
)

// maxHistory limits the total bytes of superseded, unlabeled versions that a host receives.
const maxHistory = 4 << 20

// granted returns the parameters granted to a host. The host sends the digest of its cache, so
// the request is cheap if nothing has changed.
func (k *Keyring) granted(ctx context.Context, peer identity.Peer, req *rpc.GrantedRequest) (*rpc.GrantedResponse, error) {
	live, err := k.host.Read(ctx)
	if err != nil {
		return nil, err
	}
	store := live.Snapshot()
	node := store.Node(peer.Node)
	if node == nil {
		return nil, fleet.Errorf(fleet.Unavailable, "this voter does not know host %s", peer.Node)
	}

	resp := &rpc.GrantedResponse{Grants: GrantsFor(store, node.Labels)}
	sum := sha256.New()
	for _, g := range resp.Grants {
		fmt.Fprintf(sum, "%q %q\n", g.Path, g.Users)
	}
	rows := grantedRows(store, resp.Grants)
	for _, r := range rows {
		sum.Write(r.digest[:])
	}

	resp.Paused = store.PausedSince() != 0 && !req.Held.IsZero()
	if resp.Paused {
		for _, d := range store.Definitions(fleet.GrantType, "", "", 0) {
			if d.Newest().Stamp > min(req.Since, store.PausedSince()) {
				resp.ChangedGrants = append(resp.ChangedGrants, fleet.Sum([]byte(d.Name)))
			}
		}
		fmt.Fprint(sum, "paused", resp.ChangedGrants) // a merged copy must be replaced when the pause ends
	}
	resp.Digest = fleet.Digest(sum.Sum(nil))

	// During a pause, a host that sends no Since keeps the copy that it has.
	frozen := resp.Paused && req.Since == 0
	if resp.Digest == req.Held || frozen {
		return &rpc.GrantedResponse{Digest: req.Held, Paused: resp.Paused}, nil
	}

	history := maxHistory
	for _, r := range rows {
		p, err := k.parameter(store, r.Definition, &history)
		if err != nil {
			return nil, err
		}
		resp.Parameters = append(resp.Parameters, p)
	}
	k.noteGranted(node, peer.Source, resp.Parameters)
	return resp, nil
}

type row struct {
	*fleet.Definition
	digest fleet.Digest
}

// grantedRows returns the parameters below the granted paths, by name.
func grantedRows(store *state.Store, grants []rpc.GrantedPath) (rows []row) {
	for i, g := range grants {
		covered := slices.ContainsFunc(grants[:i], func(wider rpc.GrantedPath) bool { return fleet.Covers(wider.Path, g.Path) })
		if covered {
			continue
		}
		store.EachDefinition(definition.Parameter, g.Path, func(d *fleet.Definition, digest fleet.Digest) {
			if fleet.Covers(g.Path, d.Name) && !d.Newest().Removed {
				rows = append(rows, row{d, digest})
			}
		})
	}
	slices.SortFunc(rows, func(a, b row) int { return strings.Compare(a.Name, b.Name) })
	return rows
}

// GrantedSecrets returns the values of the secrets that a host may read, or could until it was removed.
func (k *Keyring) GrantedSecrets(host fleet.NodeID) (values [][]byte, _ error) {
	store := k.host.Store().Snapshot()
	var labels map[string]string
	if n := store.Node(host); n != nil {
		labels = n.Labels
	} else if r := store.Removal(host); r != nil {
		labels = r.Node.Labels
	}

	history := maxHistory
	for _, r := range grantedRows(store, GrantsFor(store, labels)) {
		p, err := k.parameter(store, r.Definition, &history)
		if err != nil {
			return nil, err
		}
		for _, v := range p.Versions {
			if v.Attributes[definition.ParameterType] == definition.TypeSecureString {
				values = append(values, v.Value)
			}
		}
	}
	return values, nil
}

// parameter returns the decrypted versions of a parameter. history is what remains of maxHistory.
func (k *Keyring) parameter(store *state.Store, d *fleet.Definition, history *int) (rpc.GrantedParameter, error) {
	defaultVersion := d.Select("")
	p := rpc.GrantedParameter{Name: d.Name, Default: defaultVersion.N}

	// Start with the newest, so that it is the oldest versions that exceed the limit.
	for i := len(d.Versions) - 1; i >= 0; i-- {
		v := &d.Versions[i]
		var labels []string
		for _, l := range d.Labels {
			if l.Version == v.N {
				labels = append(labels, l.Label)
			}
		}

		value := store.DefinedContent(v.Content)
		superseded := v != defaultVersion && v != d.Newest()
		if superseded && len(labels) == 0 {
			*history -= len(value)
			if *history < 0 {
				continue
			}
		}

		if v.Attributes[definition.ParameterType] == definition.TypeSecureString {
			var err error
			value, err = k.Open(d.Name, value)
			if err != nil {
				if kind := fleet.KindOf(err); kind != fleet.Denied && kind != fleet.Corrupt {
					return p, err
				}
				// The secret was encrypted for another name, or corrupted before it was signed. The host must
				// still get the others.
				k.log().Warn("skipping a secret that cannot be decrypted", "parameter", d.Name, "version", v.N, "err", err)
				continue
			}
		}

		p.Versions = append(p.Versions, rpc.GrantedVersion{
			N:          v.N,
			Value:      value,
			Attributes: v.Attributes,
			Labels:     labels,
			Operator:   v.Operator,
			Stamp:      v.Stamp,
			Content:    v.Content,
		})
	}
	slices.Reverse(p.Versions)
	return p, nil
}

// GrantsFor returns the paths that a host with these labels may read. A grant applies only
// while its owner may read those secrets.
func GrantsFor(store *state.Store, labels map[string]string) []rpc.GrantedPath {
	var all []rpc.GrantedPath
	for _, d := range store.Definitions(fleet.GrantType, "", "", 0) {
		if Dormant(store, d) {
			continue
		}
		g, err := definition.ParseGrant(store.DefinedContent(d.Newest().Content))
		if err != nil {
			continue // a grant from a newer release has no effect here
		}

		path := rpc.GrantedPath{Path: d.Name}
		matched := false
		for i := range g.Readers {
			if g.Readers[i].Is(labels) {
				matched = true
				path.Users = append(path.Users, g.Readers[i].Users...)
			}
		}
		if matched {
			path.Users = slices.Compact(slices.Sorted(slices.Values(path.Users)))
			all = append(all, path)
		}
	}
	return all
}

// Dormant reports whether a grant has no effect: it was removed, or its owner may no longer
// read the secrets below its path.
func Dormant(store *state.Store, d *fleet.Definition) bool {
	v := d.Newest()
	if v.Removed {
		return true
	}
	owner := store.Owner(state.OwnerName(v), v.Stamp)
	if owner == nil || owner.Over(store.LastStamp()) {
		return true
	}
	return !policy.Of(owner).Allows(policy.Request{Operation: "GetSecrets", Name: d.Name})
}
